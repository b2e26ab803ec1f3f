"""State the results of an audit in sentences, for the terminal, the report and trackers."""

from ...core.system.counts import format_count
from ..findings.effects.wording import format_percent
from .fill_results import MAX_WRONG_CLASS_RATE, MIN_SECOND_FILL_RATE, FillChoice, FillResult
from .statistics import Summary


def name_players(players: str) -> str:
    """Return `patches` or `regions` for a value of the column `players`, such as `grid7`."""
    return "patches" if players.startswith("grid") else "regions"


def format_headline(summary: Summary) -> str:
    """State the typical size of the evidence, and the probability that it gives.

    The sentence has no full stop.
    """
    if not summary["n"]:
        return "No image could be audited"
    if not summary["n_found"]:
        return "No sufficient subset was found for any prediction"
    if _fails_wrong_class_control(summary):
        return "The sufficient subsets say little, because a wrong class has them too"
    if summary["second_fill_rate"] < MIN_SECOND_FILL_RATE:
        return "The sufficient subsets say little, because they depend on the masking"
    verb = "is" if summary["evidence_size_median"] == 1 else "are"
    return (
        f"{_format_size(summary, 'evidence')} {verb} enough for the model's decision, with a "
        f"probability of {summary['evidence_probability_median']:.2f}"
    )


def list_results(summary: Summary) -> list[tuple[str, str]]:
    """Explain the results of an audit to a reader who does not know its terms.

    Each result that has any images gets a short title and a paragraph.
    """
    if not summary["n"]:
        return []
    paragraphs = {
        "Sufficient subset": _describe_evidence(summary),
        "Removal": _describe_removal(summary),
        "Second masking": _describe_second_fill(summary),
        "Wrong class": _describe_wrong_class(summary),
        "Blank image": _describe_blank_images(summary),
        "Maps": _describe_withheld_maps(summary),
        "Warning": _describe_heatmap_errors(summary),
    }
    return [(title, text) for title, text in paragraphs.items() if text]


def describe_fill_choice(choice: FillChoice) -> str:
    """Return a line with the counts of each tested masking, and one that names the selected."""
    sentences = [_describe_fill_result(result) for result in choice.results]
    if choice.result.holds:
        sentences.append(
            f"The audit uses the masking {choice.result.masking}, whose controls hold."
        )
    else:
        sentences.append("No masking passes the controls, so the subsets will say little.")
    return "\n".join(sentences)


def _describe_fill_result(result: FillResult) -> str:
    """State how many images had evidence under one masking, and how its controls came out."""
    return (
        f"With the masking {result.masking}, {result.n_found} of {result.n} images had a "
        f"sufficient subset. It held under an unused masking in {result.n_held} of "
        f"{result.n_tested} tests, and a wrong class had a subset in {result.n_wrong} of "
        f"{len(result.controls)} tests."
    )


def _fails_wrong_class_control(summary: Summary) -> bool:
    """Return whether the search succeeds too often where it should fail, also with its trial."""
    is_frequent = summary["wrong_class_rate"] > MAX_WRONG_CLASS_RATE
    return is_frequent or summary.get("fails_wrong_class_control", False)


def _describe_withheld_maps(summary: Summary) -> str:
    """Say for how many classes the report has no map although they have enough evidence."""
    if not (n_classes := summary.get("n_withheld_maps")):
        return ""
    return (
        f"The report has no map of the subsets for {format_count(n_classes, 'classes')}, because "
        "the controls do not hold there."
    )


def _describe_heatmap_errors(summary: Summary) -> str:
    """Give the most frequent cause for which Grad-CAM has failed, if it has."""
    if not (n_errors := summary.get("n_heatmap_errors")):
        return ""
    return (
        f"Grad-CAM failed for {format_count(n_errors, 'images')} "
        f"({summary['heatmap_error'].rstrip('.')}). The sets are valid, but a search without a "
        "heatmap takes about three times as many passes."
    )


def _describe_evidence(summary: Summary) -> str:
    """Define the evidence, and say for how many images there is any."""
    log_odds = ""
    if summary["log_odds_share"] is not None:
        log_odds = f" and {100 * summary['log_odds_share']:g}% of its log-odds, under two maskings"
    text = (
        f"For {_format_rate(summary, 'evidence_rate')}, a small set of "
        f"{name_players(summary['players'])} alone gives the predicted class with at least "
        f"{100 * summary['share']:g}% of the whole image's probability{log_odds}."
    )
    if summary["n_found"]:
        text += (
            f" The median is {_format_size(summary, 'evidence')}, with a probability of "
            f"{summary['evidence_probability_median']:.2f} against "
            f"{summary['probability_median']:.2f} for the whole image."
        )
    if summary["n_no_prediction"]:
        images = format_count(summary["n_no_prediction"], "images")
        text += f" The model predicts no label for {images}."
    if summary["n_default_class"]:
        images = format_count(summary["n_default_class"], "images")
        text += f" The total includes {images} whose class even a blank image gets (see below)."
    return text


def _describe_removal(summary: Summary) -> str:
    """Say how much of an image must be hidden to change the prediction."""
    if not summary["removal_rate_count"]:
        return "No set was found whose removal changes a prediction."
    return (
        f"Hiding a median of {_format_size(summary, 'removal')} changes the prediction. Such a set "
        f"was found for {_format_rate(summary, 'removal_rate')}."
    )


def _describe_second_fill(summary: Summary) -> str:
    """Say how often the evidence holds when the rest of the image is hidden in another way."""
    if not summary["second_fill_rate_n"]:
        return ""
    return (
        "Under a masking that the search did not use, the subset still holds for "
        f"{_format_rate(summary, 'second_fill_rate')}."
    )


def _describe_wrong_class(summary: Summary) -> str:
    """Say how often the search succeeds where it should fail."""
    if not summary["wrong_class_rate_n"]:
        return "No image was tested with a wrong class. Set evidence.controls=1 to test all images."
    text = (
        "As a control, the same search looked for a subset that gives a random wrong class. It "
        f"succeeded for {_format_rate(summary, 'wrong_class_rate')}."
    )
    if summary["wrong_class_rate"] > MAX_WRONG_CLASS_RATE:
        text += (
            " This model can be led to other classes too, which is usual with few classes. Its "
            "subsets therefore say little by themselves; compare them with the removal sets."
        )
    elif _fails_wrong_class_control(summary):
        text += " In the trial of the masking, it succeeded too often."
    return text


def _describe_blank_images(summary: Summary) -> str:
    """Say for how many images the blank image already gives the predicted class."""
    sentences = []
    if summary["n_other_fill"]:
        images = format_count(summary["n_other_fill"], "images")
        sentences.append(
            f"For {images}, a masking other than {summary['masking']} was used, so that hiding "
            "everything does not already give the predicted class."
        )
    if summary["n_default_class"]:
        images = format_count(summary["n_default_class"], "images")
        sentences.append(
            f"For {images}, the model predicts the same class for a blank image under every "
            "masking. That class is its default answer, so no part of the image counts for it."
        )
    return " ".join(sentences)


def _format_size(summary: Summary, name: str) -> str:
    """Return the median size of the evidence or of the removal sets, as in `3 of 49 patches`."""
    noun = name_players(summary["players"])
    return f"{summary[f'{name}_size_median']:.0f} of {summary['n_players']:.0f} {noun}"


def _format_rate(summary: Summary, name: str) -> str:
    """Return a rate with its interval, as in `3 of 4 images (75% [30, 95])`."""
    rate = format_percent([summary[name + suffix] for suffix in ("", "_low", "_high")])
    images = format_count(summary[f"{name}_n"], "images")
    return f"{summary[f'{name}_count']} of {images} ({rate})"
