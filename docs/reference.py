"""Write docs/reference.md and docs/reference/ from conf/, the jobs' schemas and the rows' columns.

python -m docs.reference
"""

import ast
import dataclasses
import importlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from pixel_quorum.curves.rows import CURVES
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY
from pixel_quorum.runtime.config.yaml_files import fill_in_defaults, read_text

ROOT = Path(__file__).resolve().parent.parent
CONF = ROOT / "conf"
INDEX = ROOT / "docs" / "reference.md"
PAGES = ROOT / "docs" / "reference"

GROUPS = {
    "dataset": "the images to explain",
    "model": "the model to explain",
    "answer": "what is explained if the model's output is not a class",
    "methods": "attribution methods and searches",
    "players": "how images are divided into regions",
    "score": "the value of a set of regions, for methods that search",
    "masking": "what hidden pixels show",
    "metrics": "the metrics that score an order or a heatmap",
    "until": "when a run may end early",
    "cluster": "where workers run",
    "tracking": "logging to W&B and TensorBoard",
    "sweep": "how combinations of settings are chosen",
    "submit": "where `submit` runs a job",
    "source": "image collections that `pack` reads",
}
"""Folders of conf/ with a page each."""
PAGE_NAMES = {name: name for name in GROUPS} | {"metrics": "metric-presets"}
"""A hand-written page explains the metrics."""

RECOMMENDED = {
    "methods": "moxi_robust moxi_fast smdl_fast kernel_shap lime rise_players gradcam "
    "integrated_gradients lrp "
    "libra_fullgrad_plus chefer legrad",
}
"""Presets to start with. Their page lists them first, ordered as in docs/attribution-methods.md."""

PAPERS = {
    "dataset": "composite digits setsum",
    "metrics": "moxi rise rise_authors smdl_iclr smdl_region",
    "methods": "gradcam_moxi hsic_grid8 kernel_shap_slico lime_slico mda rise_1000 rise_400 "
    "rollout_moxi shapley_moxi smdl_eagle smdl_iclr smdl_lima smdl_paper_cosine smdl_phase_window "
    "smdl_phasewin smdl_vggface2 smdl_vps",
    "model": "setsum",
    "players": "groups_cub groups_face patch2",
}
"""Presets that repeat what a paper did; they have a table of their own."""

LIKE = {
    "cluster": {"local": "ray"},
    "dataset": {
        "webdataset": "celeba composite cub demo digits folder images imagenet setsum vggface2"
    },
    "masking": {"gaussian_noise": "brightness fog motion_blur", "pgd": "fgsm"},
    "methods": {
        "center_gaussian": "narrow_center",
        "gradcam": "gradcam_moxi",
        "gradcam_pp": "hirescam layercam xgradcam",
        "libragrad": "attnlrp attnlrp_gamma",
        "moxi_insertion": "moxi_deletion undesirable_greedy",
        "random_0": "random_1 random_2",
        "rise": "rise_1000 rise_400",
        "rollout": "rollout_moxi",
        "smdl": "smdl_eagle smdl_iclr smdl_lima smdl_no_confidence smdl_paper_cosine "
        "smdl_phase_window smdl_vggface2 smdl_vps",
        "smdl_phase_window": "smdl_phasewin",
        "smoothgrad": "squaregrad vargrad",
        "undesirable_base": "f_ntc f_tc",
    },
    "metrics": {
        "average_drop": "confidence_increase",
        "chefer_positive": "chefer_negative",
        "mask_ap": "chefer_map chefer_miou chefer_pixel_accuracy mask_energy mask_iou "
        "mask_pointing",
        "max_sensitivity": "relative_stability",
        "mosaic": "mosaic_energy",
        "pointing": "energy",
        "regions": "imputed moxi regions_least smdl_region",
        "rise": "chefer_positive rise_authors smdl_iclr smdl_mistakes",
        "sparseness": "entropy",
    },
    "model": {"onnx": "program", "timm": "efficientnet_lite0 resnet18"},
    "players": {"patch14": "patch2 patch7", "saliency_groups": "groups_cub groups_face"},
    "tracking": {"offline": "disabled online tensorboard"},
    "until": {"decided": "never"},
}
"""Presets, and the presets that are described by their differences from them."""

FIRST = {
    "jobs": "run audit aggregate compare reevaluate recommend",
    "methods": f"moxi_insertion smdl kernel_shap {RECOMMENDED['methods']}",
    "metrics": "regions",
    "model": "timm module clip",
    "source": "image_folder",
    "submit": "slurm kuberay",
}
"""A setting that several sections of a page share is explained in the first of these sections."""

SAME = {
    "jobs": {
        "gallery": "compare reevaluate",
        "kinds": "audit findings",
        "max_failed": "audit repair",
        "objects": "audit findings",
        "phrases": "audit findings",
        "resamples": "aggregate setsum",
    },
    "methods": {"read": "kernel_shap lime", "seed": "kernel_shap moxi_robust"},
    "submit": {"claim": "kuberay cronjob"},
    "sweep": {"fail_fast": "grid optuna"},
}
"""Settings whose comments say the same in other words. The first section explains the setting."""

NARROWED = {
    "recommend": "curve_points",
    "setsum": "curve_points",
    "undesirable": "engine.precision",
}
"""Settings of which a job accepts only the default, so that the limit of its schema is untrue."""

PART_FOLDERS = ("masking", "methods", "players", "score")
"""The folders whose presets can be parts of other components."""

CLASS_COMMENT = "The class of this part."
"""The meaning of a nested component that has no comment of its own."""

DIRECTIVES = ("# jobs:", "# Column title:")
"""Comments that are written for the program."""

LINE = re.compile(r"^( *)([\w@.]+):(?: +(.*?))??(?: +# (.*))?$")


class Setting(NamedTuple):
    """A line of a settings file: a value, or a component by its class."""

    name: str
    default: str
    comment: str

    @property
    def last_name(self) -> str:
        """The name without the keys above it, such as `wait_s` for `lock.wait_s`."""
        return self.name.rpartition(".")[2]


class Choice(NamedTuple):
    """A settings file."""

    name: str
    about: str
    settings: list[Setting]


def read(path: Path, root: str = "") -> Choice:
    """A settings file with those in its defaults list; names are given below the key `root`."""
    own = read_alone(path, root)
    found = {one.name: one for one in included(path, root)}
    for one in own.settings:
        base = found.get(one.name, one)
        found[one.name] = base._replace(default=one.default, comment=one.comment or base.comment)
    return own._replace(settings=list(found.values()))


def included(path: Path, root: str) -> Iterator[Setting]:
    """The settings of other components that a component's file takes over."""
    if path.parent == CONF:
        return  # a job's: they have pages of their own
    for entry in (yaml.safe_load(path.read_text(encoding="utf-8")) or {}).get("defaults", []):
        if entry == "_self_":
            continue
        (place, name), *_ = (
            entry.items() if isinstance(entry, dict) else [(path.parent.name, entry)]
        )
        folder, _, package = place.lstrip("/").partition("@")
        part, below = read(CONF / folder / f"{name}.yaml"), package.removeprefix(root).lstrip(".")
        target = yaml.safe_load((CONF / folder / f"{name}.yaml").read_text()).get("_target_")
        if target:
            yield Setting(below, target.rpartition(".")[2], CLASS_COMMENT)
        for one in part.settings:
            yield one._replace(name=f"{below}.{one.name}".lstrip("."))


def read_alone(path: Path, root: str = "") -> Choice:
    """A settings file without what its defaults list adds."""
    about, found = [], list[Setting]()
    above: list[tuple[int, str, str]] = []  # indent, key, comment
    for line in fill_in_defaults(read_text(path)).splitlines():
        if line.startswith("#") and not line.startswith(DIRECTIVES):
            about.append(line.lstrip("# "))
        match = LINE.match(line)
        if not match or line.lstrip().startswith(("#", "- ")):
            continue
        indent, key, value, comment = len(match[1]), match[2], match[3], match[4] or ""
        while above and above[-1][0] >= indent:
            above.pop()
        keys = [one[1] for one in above]
        if [*keys, key][0] == "defaults":
            above.append((indent, key, ""))
        elif key == "_target_":
            name = ".".join(keys).removeprefix(root).lstrip(".")
            if name:
                class_name = str(value).rpartition(".")[2]
                found.append(Setting(name, class_name, above[-1][2] or CLASS_COMMENT))
        elif value is None:
            above.append((indent, key, comment))
            if [*keys, key] == [root] and comment:
                about.append(comment)
        else:
            name = ".".join([*keys, key]).removeprefix(root).lstrip(".")
            found.append(Setting(name, value, comment))
    return Choice(path.stem, " ".join(about), found)


@cache
def read_group(folder: str) -> dict[str, Choice]:
    """Read the presets of a folder of conf/, by name."""
    is_named = folder == "methods"  # Their settings lie below the method's own name.
    paths = sorted((CONF / folder).glob("*.yaml"))
    return {path.stem: read(path, path.stem if is_named else "") for path in paths}


def find_bases(folder: str) -> dict[str, str]:
    """Map each preset that is described by its differences to the preset that it differs from."""
    return {name: base for base, names in LIKE.get(folder, {}).items() for name in names.split()}


@cache
def find_part_presets() -> dict[str, tuple[str, Choice]]:
    """Map the name of a class to the folder and the preset that explain its settings."""
    presets: dict[str, tuple[str, Choice]] = {}
    for folder in PART_FOLDERS:
        for name, choice in read_group(folder).items():
            content = yaml.safe_load(read_text(CONF / folder / f"{name}.yaml"))
            target = content.get(name, content).get("_target_")
            if target and choice.settings and name not in find_bases(folder):
                presets.setdefault(target.rpartition(".")[2], (folder, choice))
    return presets


def group(folder: str) -> str:
    """A group's page: what there is to choose, and the settings of each choice."""
    choices, bases = read_group(folder), find_bases(folder)
    papers = PAPERS.get(folder, "").split()
    recommended = RECOMMENDED.get(folder, "").split()
    if lost := {*recommended, *papers, *bases, *bases.values()} - set(choices):
        raise KeyError(f"docs/reference.py: not in conf/{folder}: {', '.join(sorted(lost))}")
    choose, change = {
        "methods": ("'methods=[a,b]'", "methods.<choice>"),
        "metrics": ("'metrics=[a,b]'", "metrics.<choice>"),
        "score": ("score@methods.<method>.score=<choice>", "methods.<method>.score"),
    }.get(folder, (f"{folder}=<choice>", folder))
    lines = [
        f"# {folder}\n",
        f"These settings control {GROUPS[folder]}. Choose a preset with `{choose}`, and change one "
        f"of its settings with `{change}.<setting>=<value>`.",
    ]
    others = [choice for name, choice in choices.items() if name not in {*recommended, *papers}]
    lines += overview("Recommended", [choices[name] for name in recommended])
    lines += overview("Other choices" if recommended else "Choices", others)
    lines += overview("Presets of papers", [choices[name] for name in sorted(papers)])
    lines.append("\n## Settings")
    choices = unify_comments(choices, SAME.get(folder, {}))
    sections = describe_sections(choices, bases, FIRST.get(folder, "").split())
    lines += [f"\n### {name}\n\n{text}" for name, text in sections.items() if text]
    return "\n".join(lines) + "\n"


def overview(title: str, choices: list[Choice]) -> Iterator[str]:
    """A table of choices, each with a link to its settings."""
    if choices:
        yield f"\n## {title}\n\n| choice | what it is |\n|---|---|"
    for one in choices:
        link = format_link(one.name) if one.settings else f"`{one.name}`"
        yield f"| {link} | {cell(one.about)} |"


def unify_comments(choices: Mapping[str, Choice], same: Mapping[str, str]) -> dict[str, Choice]:
    """Give the settings that `same` lists the comment that they have in their first section."""
    replacements: dict[tuple[str, str], str] = {}
    for name, sections in same.items():
        first, *others = (
            {one.last_name: one.comment for one in choices[section].settings}[name]
            for section in sections.split()
        )
        replacements |= {(name, comment): first for comment in others}

    def unify(one: Setting) -> Setting:
        return one._replace(comment=replacements.get((one.last_name, one.comment), one.comment))

    return {
        name: choice._replace(settings=list(map(unify, choice.settings)))
        for name, choice in choices.items()
    }


def describe_sections(
    choices: Mapping[str, Choice], bases: Mapping[str, str], first: Sequence[str] = ()
) -> dict[str, str]:
    """Return the text on the settings of each choice, in which each setting is explained once."""
    explained_in: dict[tuple[str, str], str] = {}
    sections = dict.fromkeys(choices, "")
    for name in dict.fromkeys([*first, *sorted(choices, key=lambda name: name in bases)]):
        settings, paragraphs, rows = choices[name].settings, [], []
        if name in bases:
            sentence, settings = describe_differences(settings, choices[bases[name]])
            paragraphs.append(sentence)
        shared: dict[str, list[Setting]] = {}
        for setting in link_parts(settings):
            section = explained_in.setdefault((setting.last_name, setting.comment), name)
            if section == name or setting.comment == CLASS_COMMENT:
                rows.append(setting)
            else:
                shared.setdefault(section, []).append(setting)
        paragraphs.append("\n".join(table(rows)))
        paragraphs += [
            f"See {format_link(section)} for {format_values(values)}."
            for section, values in shared.items()
        ]
        sections[name] = "\n\n".join(filter(None, paragraphs))
    return sections


def describe_differences(settings: list[Setting], base: Choice) -> tuple[str, list[Setting]]:
    """Return a sentence on the values that differ from a base, and the settings left to explain."""
    inherited = {setting.name: setting for setting in base.settings}
    changed, new = [], []
    for setting in settings:
        original = inherited.get(setting.name)
        if original is None or setting.comment not in ("", original.comment):
            new.append(setting)
        elif setting.default != original.default:
            (new if setting.default in find_part_presets() else changed).append(setting)
    lost = set(inherited) - {setting.name for setting in settings}
    replaced = lost | {setting.name for setting in changed}
    removed = sorted(f"`{name}`" for name in lost if name.rpartition(".")[0] not in replaced)
    sentence = f"It has the settings of {format_link(base.name)}"
    sentence += f" except {join_words(removed)}" if removed else ""
    sentence += f", with {format_values(changed)}" if changed else ""
    return f"{sentence}.", new


def link_parts(settings: list[Setting]) -> Iterator[Setting]:
    """Replace the settings of each nested component by a link to the preset that explains them."""
    remaining = list(settings)
    while remaining:
        setting = remaining.pop(0)
        prefix = f"{setting.name}."
        below = [one for one in remaining if one.name.startswith(prefix)]
        if below and setting.default in find_part_presets():
            folder, preset = find_part_presets()[setting.default]
            defaults = {(one.name, one.default) for one in preset.settings}
            remaining = [one for one in remaining if one not in below]
            renamed = [one._replace(name=one.name.removeprefix(prefix)) for one in below]
            changed = [one for one in renamed if (one.name, one.default) not in defaults]
            link = format_link(preset.name, f"{PAGE_NAMES[folder]}.md")
            values = f", with {format_values(changed)}" if changed else ""
            comment = setting.comment.removeprefix(CLASS_COMMENT)
            setting = setting._replace(comment=f"{comment} The default is {link}{values}.".lstrip())
        yield setting


def format_link(section: str, page: str = "") -> str:
    """Return a link to the section of a preset or job."""
    return f"[`{section}`]({page}#{section})"


def format_values(settings: Iterable[Setting]) -> str:
    """List settings with their defaults, for use in a sentence."""
    return join_words([f"`{setting.name}={setting.default}`" for setting in settings])


def join_words(words: Sequence[str]) -> str:
    """Join words as in "a, b and c"."""
    return " and ".join(filter(None, [", ".join(words[:-1]), words[-1]]))


def limits(schema: type, prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the limits of the settings by dotted name, except that a directory be writable."""
    for field in dataclasses.fields(schema):
        limit: Any = field.metadata.get("limit")
        if limit not in (None, WRITABLE_DIRECTORY):
            yield f"{prefix}{field.name}", limit.description
        if isinstance(field.type, type) and dataclasses.is_dataclass(field.type):
            yield from limits(field.type, f"{prefix}{field.name}.")


def jobs() -> str:
    """The jobs' page: what each does, its settings with defaults and limits."""
    lines = [
        "# Jobs\n",
        "Run a job as `pixel-quorum <job> key=value ...`. Groups of settings, such as `dataset` "
        "and `model`, have [pages of their own](../reference.md).",
    ]
    choices, bases = {}, {}
    for path in sorted(set(CONF.glob("*.yaml")) - {CONF / "study.yaml"}):  # It has no job.
        choices[path.stem] = read_job(path)
        if "\n  - run\n" in read_text(path):
            bases[path.stem] = "run"
    for name in bases:  # Such a file holds only what it changes.
        settings = {one.name: one for one in [*choices["run"].settings, *choices[name].settings]}
        choices[name] = choices[name]._replace(settings=list(settings.values()))
    choices = unify_comments(choices, SAME["jobs"])
    for name, text in describe_sections(choices, bases, FIRST["jobs"].split()).items():
        lines.append(f"\n## {name}\n\n{cell(choices[name].about)}\n\n{text}")
    return "\n".join(lines) + "\n"


def read_job(path: Path) -> Choice:
    """Read a job's summary and its settings, whose comments also state their limits."""
    source = (ROOT / "jobs" / f"{path.stem}.py").read_text()
    summary = (ast.get_docstring(ast.parse(source)) or "").partition("\n\n")[0]
    schema = importlib.import_module(f"pixel_quorum.jobs.{path.stem}").main.schema
    narrowed = NARROWED.get(path.stem, "").split()
    allowed = {name: limit for name, limit in limits(schema) if name not in narrowed}
    settings = [
        setting._replace(comment=describe_setting(setting, allowed.get(setting.name, "")))
        for setting in read(path).settings
    ]
    return Choice(path.stem, " ".join(summary.split()), settings)


def table(settings: list[Setting]) -> Iterator[str]:
    """Yield the lines of a table of settings, which gives each meaning only once."""
    if settings:
        yield "| setting | default | meaning |\n|---|---|---|"
    first_names: dict[str, str] = {}
    for setting in settings:
        first = first_names.setdefault(setting.comment, setting.name)
        is_repeated = first != setting.name and setting.comment != CLASS_COMMENT
        meaning = f"See `{first}`." if is_repeated else setting.comment
        yield f"| `{setting.name}` | {cell(f'`{setting.default}`')} | {cell(meaning)} |"


def describe_setting(setting: Setting, limit: str) -> str:
    """Join a setting's comment and the limit on its values into the text of a table cell.

    The limit is left out if the comment already lists the choices. A job may allow fewer choices
    than the schema that it shares with other jobs.
    """
    limit = limit.partition(". ")[0]
    choices = limit.removeprefix("one of ").split(", ")
    names_all = set(choices) <= set(re.findall(r"\w+", setting.comment))
    has_own_list = limit.startswith("one of ") and " | " in setting.comment
    if not limit or not setting.comment or names_all or has_own_list:
        return setting.comment
    return f"{setting.comment.removesuffix('.')}. It must be {limit}."


def columns() -> str:
    """The page of the rows' columns."""
    meaning = yaml.safe_load((ROOT / "docs" / "columns.yaml").read_text())
    if odd := set(meaning) ^ set(CURVES.schema.names):
        raise KeyError(f"docs/columns.yaml: missing or no column: {', '.join(sorted(odd))}")
    lines = [
        "# Columns of results\n",
        "`run` writes these columns to `<out>/results/**/*.parquet`, with one row "
        "for each image, method, metric, curve masking and objective. "
        "[Audits](../files.md#evidence) and "
        "[undesirable pixels](../files.md#undesirable-pixels) have columns of their own.\n",
        "| column | type | meaning |\n|---|---|---|",
    ]
    for field in CURVES.schema:
        kind = str(field.type).replace("element: ", "").replace("item: ", "")
        lines.append(f"| `{field.name}` | `{kind}` | {cell(meaning[field.name])} |")
    return "\n".join(lines) + "\n"


def cell(text: str) -> str:
    """Text that a table's cell can hold; what stands in backticks is shown as it is."""
    parts = text.replace("|", "\\|").split("`")
    return "`".join(p if i % 2 else p.replace("<", "&lt;") for i, p in enumerate(parts))


INDEX_TEMPLATE = """# Settings and columns

These pages list the settings with their defaults, and the columns of the results. A page explains
each setting once, and its other sections give their own default as `name=value`. `???` marks a
value that you have to give, and a default such as `Blur` is the class of a part. Add `--help-all`
to a command to print the settings of its chosen presets.

`make reference` generates the pages from `conf/`, `jobs/` and `docs/columns.yaml`.

| page | subject |
|---|---|
| [jobs](reference/jobs.md) | the settings of each command |
| [columns](reference/columns.md) | the columns of results |
{groups}| [labels](reference/labels.md) | how folders and tables give classes and splits |
"""


def format_index_rows(subjects: Mapping[str, str]) -> str:
    """Return a table row with the link and the subject of each page."""
    return "".join(
        f"| [{name.replace('-', ' ')}](reference/{name}.md) | {subject} |\n"
        for name, subject in subjects.items()
    )


def pages() -> dict[Path, str]:
    """Return the text of each page that this program writes."""
    there = {path.name for path in CONF.iterdir() if path.is_dir()} - {"experiment", "__pycache__"}
    if there != set(GROUPS):
        raise KeyError(f"GROUPS of docs/reference.py: {', '.join(sorted(there ^ set(GROUPS)))}")
    made = {PAGES / f"{PAGE_NAMES[name]}.md": group(name) for name in GROUPS}
    made |= {PAGES / "jobs.md": jobs(), PAGES / "columns.md": columns()}
    index = INDEX_TEMPLATE.format(
        groups=format_index_rows({PAGE_NAMES[name]: text for name, text in GROUPS.items()}),
    )
    return {INDEX: index, **made}


if __name__ == "__main__":
    for path, text in pages().items():
        path.write_text(text, encoding="utf-8")
