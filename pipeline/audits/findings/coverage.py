"""Say what a search for shortcuts has looked for, and what it could have missed."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from ...core.system.counts import format_count, quote_class_name
from .annotations.check import group_annotated_rows, summarise_objects
from .concepts.kinds import separate_contexts
from .concepts.plan import MIN_CONCEPT_IMAGES, MIN_CONTEXT_IMAGES
from .concepts.verdicts import Concept
from .cues.groups import MIN_GROUP_FRACTION, MIN_GROUP_SIZE
from .cues.result import MAX_FINDINGS, has_enough_test_images
from .effects.paired import MIN_PAIRS
from .manifest import Manifest, count_unreached, get_located
from .rows import BOXES_FILE, EVIDENCE, FAMILYWISE_ALPHA
from .sampling import MAX_OBJECT_SHARE, MAX_STRAY_SHARE_OF_IMAGES
from .swaps.result import Swap, describe_swap_coverage

MAX_NAMED_CLASSES = 5
OUT_OF_BUDGET = "The budget of forward passes did not cover this test."


def state_result(
    manifest: Manifest,
    n_findings: int,
    trials: pa.Table,
    concepts: Sequence[Concept],
    n_untested_contexts: int,
) -> str:
    """Return the headline of a shortcut search: how many were found, or what was not tested."""
    if n_findings:
        return f"Shortcuts found: {n_findings}."
    if manifest.get("classes") == 1:
        return "No shortcut can be tested, because the model gives all images the same class."
    if describe_unreached_tests(manifest):
        return "No shortcut was found, but the budget did not cover all tests."
    contexts, _ = separate_contexts(concepts)
    if contexts and not n_untested_contexts:
        return "No shortcut was found. That does not prove that the model has none."
    if contexts:
        classes = format_count(n_untested_contexts, "classes")
        return (
            "No shortcut was found where it was tested. "
            f"The background of {classes} was not tested."
        )
    if len(trials):
        return (
            "The model was not found to rely on a mark, a colour or a position. Backgrounds and "
            "other contexts were not tested."
        )
    if any(concept.effects for concept in concepts):
        return "Only concepts were tested. Marks, backgrounds and other contexts were not tested."
    if manifest.get("swap_groups"):
        return "No shortcut was found, but marks, backgrounds and other contexts were not tested."
    return "Nothing was tested, because there are too few images of each class."


def explain_untested_contexts(
    manifest: Manifest, evidence: pa.Table, concepts: Sequence[Concept]
) -> dict[int, str]:
    """Return, by class, the reason why the reliance on its background was not tested."""
    has_labels = evidence["label"].null_count < len(evidence)
    classes = set(pc.unique(evidence["label" if has_labels else "prediction"]).to_pylist())
    classes -= {None, *(context.target for context in separate_contexts(concepts)[0])}
    located = get_located(manifest)
    problem = None if located["objects"] else located["problem"]
    if "located" not in manifest and evidence["object_share"].null_count == len(evidence):
        problem = "No image has usable boxes or masks."
        if errors := evidence["object_error"].drop_null().to_pylist():
            problem += f" For example: {min(errors)}"
    too_few = (
        f"Too few images are suitable. The test needs {MIN_CONTEXT_IMAGES} images of the class and "
        f"{MIN_PAIRS} of other classes that show more than {1 - MAX_OBJECT_SHARE:.0%} background, "
        "and the model must recognise the class in at least one of them."
    )
    entries = located["classes"]
    rejected = manifest.get("object_problems", {})
    unannotated = (
        set() if "located" in manifest else classes - group_annotated_rows(evidence).keys()
    )
    unreached = manifest.get("unreached", {}).get("context", ())
    rejected = rejected | dict.fromkeys(unreached, OUT_OF_BUDGET)
    return {
        target: rejected.get(str(target))
        or entries.get(str(target), {}).get("problem")
        or problem
        or ("None of these images has a box." if target in unannotated else too_few)
        for target in sorted(classes)
    }


def describe_untested_contexts(
    reasons: Mapping[int, str], format_class: Callable[[int], str]
) -> list[str]:
    """Return a paragraph for each reason why the backgrounds of some classes were not tested."""
    names_by_reason = defaultdict[str, list[str]](list)
    for target, reason in reasons.items():
        names_by_reason[reason].append(quote_class_name(format_class(target)))
    paragraphs = []
    for reason, names in names_by_reason.items():
        listed = ", ".join(names[:MAX_NAMED_CLASSES])
        if n_more := len(names[MAX_NAMED_CLASSES:]):
            listed += f" and {n_more} more"
        paragraphs.append(f"The background of {listed} was not tested. {reason}")
    return paragraphs


def describe_coverage(
    manifest: Manifest,
    evidence: pa.Table,
    trials: pa.Table,
    n_significant_cues: int,
    concepts: Sequence[Concept],
    swaps: Sequence[Swap],
) -> list[str]:
    """Return paragraphs on what a shortcut search has tested, and on what it could have missed."""
    cues = _describe_cues(manifest, trials, n_significant_cues)
    if "concept_groups" not in manifest:
        return [
            cues,
            f"Backgrounds and concepts were not looked for. Run {EVIDENCE.job} to add them.",
        ]
    contexts, parts = separate_contexts(concepts)
    paragraphs = [
        cues,
        _describe_context(manifest, evidence, contexts),
        _describe_concepts(manifest, parts),
        *describe_swap_coverage(manifest, swaps),
    ]
    if budget := describe_budget(manifest):
        paragraphs.append(budget)
    if n_stray := manifest.get("stray_classes"):
        paragraphs.append(
            f"The search left out {format_count(n_stray, 'classes')} that no image has as its "
            f"label. The model gives each to less than {MAX_STRAY_SHARE_OF_IMAGES:.0%} of the "
            "images. To include such a class, add labelled images of it."
        )
    if len(trials) or concepts or swaps:
        paragraphs.append(
            "The tests are corrected for their number, so that about "
            f"{FAMILYWISE_ALPHA:.0%} of searches or fewer should report a false finding."
        )
    return paragraphs


def describe_unreached_tests(manifest: Manifest) -> dict[str, str]:
    """Return, by step, a phrase for the tests skipped because the forward-pass budget ran out."""
    planned = {
        "context": ("the backgrounds of", manifest.get("context_groups", ()), "classes"),
        "screenings": ("the marks and colours of", manifest.get("groups", ()), "groups of images"),
        "swaps": ("", manifest.get("swap_groups", ()), "tests of the edge and of plugins"),
        "concepts": ("the concepts of", manifest.get("concept_groups", ()), "classes"),
    }
    phrases = {
        step: f"{subject} {n_unreached} of {len(groups)} {unit}".strip()
        for step, (subject, groups, unit) in planned.items()
        if (n_unreached := count_unreached(manifest, step))
    }
    if n_open := manifest.get("open_candidates"):
        suspects = format_count(n_open, "suspected shortcuts")
        phrases["trials"] = f"the tests of {suspects} (marks or colours)"
    return phrases


def describe_budget(manifest: Manifest) -> str:
    """Say in a sentence which tests the forward-pass budget left out, or return "" if none."""
    phrases = describe_unreached_tests(manifest)
    if not phrases:
        return ""
    return (
        f"The budget of {manifest.get('budget'):,} forward passes did not cover "
        f"{'; '.join(phrases.values())}."
    )


def _describe_cues(manifest: Manifest, trials: pa.Table, n_significant: int) -> str:
    """Describe how far the search for marks, colours, positions and patterns went, and its gaps."""
    subject = "Marks, colours, positions and overlaid patterns"
    if not manifest["groups"]:
        return (
            f"{subject} were not looked for. That needs at least {MIN_GROUP_SIZE} images with the "
            f"same prediction, and {MIN_GROUP_SIZE} images of other classes."
        )
    text = (
        f"{subject} were looked for in {len(manifest['groups'])} groups of similar images. Such a "
        f"cue is missed if fewer than {MIN_GROUP_SIZE} images share it, or less than "
        f"{MIN_GROUP_FRACTION:.0%} of the images with its prediction."
    )
    if not has_enough_test_images(trials):
        text += (
            " There are too few images to distinguish a cue from chance. Use at least about 20 "
            "images per class."
        )
    if n_significant == MAX_FINDINGS:
        text += f" Only the {MAX_FINDINGS} strongest cues were examined further."
    if manifest["untried"]:
        text += (
            f" {manifest['untried']} smaller groups were not tested. To include them, raise "
            "findings.groups in `audit`, or groups in `findings`."
        )
    return text


def _describe_context(manifest: Manifest, evidence: pa.Table, contexts: Sequence[Concept]) -> str:
    """Describe for how many classes the background was tested, and what could have been missed."""
    n_annotated = len(evidence["object_share"].drop_null())
    errors = sorted(evidence["object_error"].drop_null().to_pylist())
    if not n_annotated:
        text = (
            "Reliance on backgrounds was not tested, because no image has usable "
            "boxes or masks. Give `audit` dataset.boxes=<path> or findings.masks.folder=<path>, or "
            "give `findings` masks.folder=<path>."
        )
    else:
        source = "have boxes or masks"
        if "located" in manifest:
            source = (
                f"have located boxes (model-labelled), which you can correct in "
                f"{BOXES_FILE} and pass back as dataset.boxes"
            )
        text = (
            f"The background was tested for {format_count(len(contexts), 'classes')}; "
            f"{n_annotated} of {len(evidence)} images {source}. A background is missed if it gives "
            f"the class in fewer than about {MIN_PAIRS} images, or if it only matters while the "
            "object is visible. "
            "The search for shortcuts hides pixels with the mean colour, whatever `masking` is."
        )
    if n_annotated and "located" not in manifest:
        text += f" {summarise_objects(evidence)}"
    if errors:
        images = format_count(len(errors), "images")
        text += f" The annotations of {images} cannot be used. For example: {errors[0]}"
    return text


def _describe_concepts(manifest: Manifest, concepts: Sequence[Concept]) -> str:
    """Describe how many concepts were found and tested, or why none were looked for."""
    requirement = (
        f"A class needs {MIN_CONCEPT_IMAGES} images with its prediction, and {MIN_PAIRS} images of "
        "other classes."
    )
    if not concepts:
        requirement = OUT_OF_BUDGET if count_unreached(manifest, "concepts") else requirement
        return f"Concepts were not looked for. {manifest.get('no_concepts', requirement)}"
    n_classes = len({concept.target for concept in concepts})
    n_tested = sum(bool(concept.effects) for concept in concepts)
    source = f"the encoder {encoder}" if (encoder := manifest.get("encoder")) else "the model"
    text = (
        f"The features of {source} gave {len(concepts)} concepts for {n_classes} of the "
        f"{manifest['classes']} predicted classes, and {n_tested} of these concepts were "
        f"tested. {requirement} Small or rare things get no concept of their own."
    )
    if n_screened := sum(bool(concept.region.is_screened_out) for concept in concepts):
        text += f" A pilot has ruled out {n_screened} further concepts."
    if reason := manifest.get("no_names"):
        text += f" The concepts have no names. {reason}"
    if n_unknown := sum(concept.role == "unknown" for concept in concepts):
        text += (
            f" For {n_unknown} concepts nothing says whether they are the object, so they cannot "
            "be findings. Look at their sheets in the report, and mark them with "
            f"{EVIDENCE.job} out=<run> 'context=[ID]' 'objects=[ID]'."
        )
    return text
