"""List the studies of the library, with what shared code must know about each of them.

A guest package, such as the audit, describes what it adds as `GUEST` in its module `registration`.
The rest of the library works without that package.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from ...core.storage.row_kind import STORED_STUDY_NAMES

MAIN_STUDY = "curves"
GUEST_PACKAGES = ("audits",)


@dataclass(frozen=True, kw_only=True)
class StudyEntry:
    """What is known about a study without importing its code.

    Attributes:
        package: The package of its modules, below `pixel_quorum`. A plugin's study has none.
        is_intermediate: Whether its rows serve only other steps, so that it has no module `study`.
        stage: What the progress display calls its work, if not by the study's own name.
        own_setting: A setting that only this study's command has, by which settings are recognised.
        only_method: The column `method` of all rows, if the command has no setting `methods`.
        settings_module: The module with the study's function `complete_settings`, if it has one.
        judges_model: Whether the command itself reports a poor accuracy, or mixed splits, as its
            result. The shared checks then do not stop it for these.
    """

    name: str
    package: str = ""
    is_intermediate: bool = False
    stage: str = ""
    own_setting: str = ""
    only_method: str = ""
    settings_module: str = ""
    judges_model: bool = False


@dataclass(frozen=True, kw_only=True)
class GuestCommand:
    """The inputs and outputs of a command from an optional package, such as `pixel-quorum audit`.

    Shared code reads them to protect users' files, name data sets, and skip finished jobs.

    Attributes:
        files_in_out: The files that it may write into the directory `out`, as globs with braces.
        exported_files: The files that it may write into the directory `to`, likewise.
        first_study: The study whose results it writes first, or "" if it takes no data set.
        names_all_inputs: Whether its settings name all its inputs, so that it follows nothing that
            a run directory holds.
    """

    files_in_out: Sequence[str]
    exported_files: Sequence[str] = ()
    first_study: str = ""
    names_all_inputs: bool = False


@dataclass(frozen=True, kw_only=True)
class Guest:
    """The studies and commands of an optional package, such as `audits`, which may be absent.

    Attributes:
        commands: Its commands that write files, by name.
        reports_by_row_folder: The files that `aggregate` may write for each kind of its rows.
    """

    studies: Sequence[StudyEntry]
    commands: Mapping[str, GuestCommand]
    reports_by_row_folder: Mapping[str, Sequence[str]]


@cache
def list_guests() -> tuple[Guest, ...]:
    """Return the studies and commands of each optional package that is installed."""
    return tuple(
        import_module(f"...{package}.registration", __package__).GUEST
        for package in GUEST_PACKAGES
        if has_guest(package)
    )


def find_guest_command(name: str) -> GuestCommand | None:
    """Look up an optional package's command, such as `audit`. Built-in commands give None."""
    return next((guest.commands[name] for guest in list_guests() if name in guest.commands), None)


@cache
def list_studies() -> tuple[StudyEntry, ...]:
    """Return the library's studies, in the order in which a report shows them."""
    return (
        StudyEntry(name=MAIN_STUDY, package="curves", stage="Evaluation"),
        *(entry for guest in list_guests() for entry in guest.studies),
        StudyEntry(name="first_pass", package="reevaluation.first_pass", is_intermediate=True),
        StudyEntry(
            name="undesirable", package="studies.undesirable", stage="Masks", own_setting="trials"
        ),
    )


def has_guest(package: str) -> bool:
    """Return whether this copy of the library has a guest package, such as `audits`."""
    return find_spec(f"...{package}", __package__) is not None


def find_study(name: str) -> StudyEntry:
    """Return the entry for a study's name or stored name. An unknown name gets the defaults."""
    for entry in list_studies():
        if name in (entry.name, STORED_STUDY_NAMES.get(entry.name)):
            return entry
    return StudyEntry(name=name)


def get_study_name(settings: Mapping[str, Any]) -> str:
    """Return the study that the settings of a run belong to."""
    if "study" in settings:
        return settings["study"]
    for entry in list_studies():
        if entry.own_setting and entry.own_setting in settings:
            return entry.name
    return MAIN_STUDY


def list_method_names(settings: Mapping[str, Any]) -> list[str]:
    """Return the values of the column `method` in the rows that some settings request.

    If the study has the setting `methods` and it is missing, `KeyError` is raised.
    """
    if only_method := find_study(get_study_name(settings)).only_method:
        return [only_method]
    return list(settings["methods"] or ())
