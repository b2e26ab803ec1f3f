"""Build the text of `--help` from a job's docstring and its commented YAML files."""

import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import yaml
from hydra.types import RunMode

from .error_messages import read_experiment_jobs
from .yaml_files import CONF_DIR, fill_in_defaults, hydra_context, read_text

SHORT_HELP_FOOTER = """
--help-all also lists the available models, methods, data sets and other components."""
COMPLETE_HELP_FOOTER = """
--cfg job prints the final settings instead of running the job. -m runs a sweep, as in key=a,b.
The syntax of overrides is explained at hydra.cc."""


@dataclass
class _ComposedFiles:
    """The files of `conf/` that make up a job's settings.

    Attributes:
        job_settings: The YAML lines of each top-level setting of the job.
        presets: The chosen presets for each pair of a group and the key that receives them.
        base_presets: The preset that a preset extends, such as `cluster/local` for `cluster/ray`.
    """

    job_settings: dict[str, list[str]] = field(default_factory=dict)
    presets: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    base_presets: dict[str, str] = field(default_factory=dict)


def format_help(
    job: str,
    description: str,
    choices: Sequence[str],
    metrics: Sequence[str] = (),
    *,
    complete: bool = True,
) -> str:
    """Format the help of a job.

    With `complete`, it lists the available presets and the settings of the chosen presets, which
    include those of some `metrics`.
    """
    files = _collect_composed_files(job, choices)
    if "metrics" in files.job_settings:
        for name in filter(lambda name: (CONF_DIR / "metrics" / f"{name}.yaml").is_file(), metrics):
            files.presets["metrics", f"metrics.{name}"] = [name]
    lines = [description.strip(), ""]
    settings_section = ["Change settings with key=value:", ""]
    for setting_lines in files.job_settings.values():
        settings_section += setting_lines
    if files.presets and not complete:
        return "\n".join([*lines, *settings_section, SHORT_HELP_FOOTER])
    if files.presets:
        optional = [*_list_optional_groups(job), *files.job_settings.keys() & {"metrics"}]
        groups = [*files.presets, *((group, "") for group in optional)]
        lines += ["Choose components with group=name:", *_format_available_presets(groups, job), ""]
    lines += settings_section
    for (group, key), presets in files.presets.items():
        lines += ["", *_format_chosen_presets(group, key, presets, files.base_presets)]
    return "\n".join([*lines, COMPLETE_HELP_FOOTER])


def _collect_composed_files(job: str, choices: Sequence[str]) -> _ComposedFiles:
    """Return the files that Hydra would merge for a job, grouped by their role.

    Only Pixel Quorum's own YAML files are included.
    """
    with hydra_context() as loader:
        defaults = loader.compute_defaults_list(job, list(choices), RunMode.RUN).defaults
    files = _ComposedFiles()
    for default in defaults:
        if not (CONF_DIR / f"{default.config_path}.yaml").is_file():
            continue  # The entry is a schema or one of Hydra's own files.
        group, _, preset = default.config_path.rpartition("/")
        parent = default.parent or ""
        if not group:
            # A job's settings update, and are listed before, those of the job that it extends.
            blocks = _group_lines_by_key(_read_preset(default.config_path)[1])
            inherited = {
                key: block for key, block in files.job_settings.items() if key not in blocks
            }
            files.job_settings = {
                key: _merge_lines(files.job_settings.get(key, []), block)
                for key, block in blocks.items()
            } | inherited
        elif parent.rpartition("/")[0] == group:
            files.base_presets[parent] = default.config_path
        else:
            files.presets.setdefault((group, default.package or ""), []).append(preset)
    return files


def _group_lines_by_key(lines: Sequence[str]) -> dict[str, list[str]]:
    """Group YAML lines by the top-level key that they belong to."""
    blocks: dict[str, list[str]] = {}
    for line in lines:
        if line.startswith(" "):
            blocks[next(reversed(blocks))].append(line)
        else:
            blocks[line.partition(":")[0]] = [line]
    return blocks


def _list_optional_groups(job: str) -> Iterator[str]:
    """Yield the groups for which a job selects no preset by default."""
    for entry in yaml.safe_load(read_text(CONF_DIR / f"{job}.yaml")).get("defaults", []):
        if isinstance(entry, str) and (CONF_DIR / f"{entry}.yaml").is_file():
            yield from _list_optional_groups(entry)
        elif isinstance(entry, dict):
            yield from (group for group, preset in entry.items() if preset is None)


def _format_available_presets(groups: Sequence[tuple[str, str]], job: str) -> Iterator[str]:
    """Yield wrapped lines with the presets of each group, and the experiments of this job."""
    labels = [_format_group_label(group, key) for group, key in [*groups, ("experiment", "")]]
    for label in dict.fromkeys(labels):
        paths = sorted((CONF_DIR / label.partition("@")[0]).glob("*.yaml"))
        if label == "experiment":
            paths = [path for path in paths if job in read_experiment_jobs(path)]
        if paths:
            line = f"  {label:22} {', '.join(path.stem for path in paths)}"
            yield from textwrap.wrap(line, 100, subsequent_indent=" " * 25)


def _format_chosen_presets(
    group: str, key: str, presets: Sequence[str], base_presets: Mapping[str, str]
) -> Iterator[str]:
    """Yield the comments and settings of a group's chosen presets, nested under their key."""
    choice = presets[0] if len(presets) == 1 else f"[{','.join(presets)}]"
    yield f"# {_format_group_label(group, key)}={choice}"
    contents = [_read_preset_with_base(f"{group}/{preset}", base_presets) for preset in presets]
    for comments, _ in contents:
        yield from comments
    if key and any(lines for _, lines in contents):
        yield f"{key}:"
    for _, lines in contents:
        yield from (f"  {line}" if key else line for line in lines)


def _read_preset_with_base(
    config_path: str, base_presets: Mapping[str, str]
) -> tuple[list[str], list[str]]:
    """Return a preset's comments, and its lines merged into those of the preset that it extends."""
    comments, lines = _read_preset(config_path)
    if config_path not in base_presets:
        return comments, lines
    _, base_lines = _read_preset_with_base(base_presets[config_path], base_presets)
    return comments, _merge_lines(base_lines, lines)


def _merge_lines(base_lines: Sequence[str], lines: Sequence[str]) -> list[str]:
    """Replace the YAML lines whose keys occur in `lines`, and append the lines with new keys."""
    replacements = {line.partition(":")[0]: line for line in lines}
    base_keys = [line.partition(":")[0] for line in base_lines]
    merged = [replacements.get(key, line) for key, line in zip(base_keys, base_lines, strict=True)]
    return [*merged, *(line for line in lines if line.partition(":")[0] not in base_keys)]


def _read_preset(config_path: str) -> tuple[list[str], list[str]]:
    """Return a file's unindented comments, and its settings without `defaults` and `_target_`.

    Both are lists of lines, with the defaults of component classes filled in. Blank lines and the
    comments `# jobs:` and `# Column title:` are dropped.
    """
    comments: list[str] = []
    lines: list[str] = []
    current_key = ""
    for line in fill_in_defaults(read_text(CONF_DIR / f"{config_path}.yaml")).splitlines():
        if match := re.match(r"(\w+):", line):
            current_key = match[1]
        if line.startswith("#"):
            if not line.startswith(("# jobs:", "# Column title:")):
                comments.append(line)
        elif line.strip() and current_key != "defaults" and "_target_:" not in line:
            lines.append(line)
    return comments, lines


def _format_group_label(group: str, key: str) -> str:
    """Return how a group is selected on the command line, such as `masking@second_masking`."""
    return group if key.partition(".")[0] in ("", group) else f"{group}@{key}"
