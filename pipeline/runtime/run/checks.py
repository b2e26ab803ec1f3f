"""Build the request of a run, and test it before anything is recorded or computed.

This module imports PyTorch.
"""

from ...core.components.options import Settings
from ...core.components.user_code.debugging import skip_breakpoints
from ...core.system.terminal import announce_if_slow
from ...data.selection import ShardSelection
from ...errors import UsageError
from ...preflight.assumptions import check_assumptions
from ...studies.base.catalogue import MAIN_STUDY
from ...studies.base.registry import build_checks
from ...studies.base.statement import state_work
from ...studies.base.work import Work
from .driver_model import DriverModel
from .request import RunRequest, build_request
from .settings import RunOptions
from .user_code.examination_sites import Sites
from .user_code.examiner import Examiner
from .workers.local_pool import choose_local_device

LABEL_CHECK_SAMPLES = 3
"""The number of samples that are checked for a label before any work starts."""


def build_checked_request(
    work: Work, settings: Settings, options: RunOptions, sites: Sites, model: DriverModel
) -> RunRequest:
    """Test a work's settings, choose its images, and test its files and its assumptions."""
    _try_settings(work, options, sites)
    images = _select_images(work, options.dataset)
    model.check_files(work)
    statement = ""
    if work.kind.study == MAIN_STUDY:
        check_assumptions(work)
        statement = state_work(settings, work).format_text(is_brief=True)
    return build_request(work, settings, images, statement)


def _try_settings(work: Work, options: RunOptions, sites: Sites) -> None:
    """Try the settings on the CPU, unless that calls a plugin's method or this process has a GPU.

    A worker with a GPU tries them in any case.
    """
    checks = build_checks(work)
    if options.is_in_process:
        # The caller's own function may remember its first network, which must be the worker's.
        if choose_local_device(options) == "cpu":
            checks.check_settings()
    elif any(subject.is_plugin for subject in checks.iter_trial_subjects()):
        sites.functions.ask(Examiner.check_settings, "the methods")
    else:
        with skip_breakpoints():
            checks.check_settings()


def _select_images(work: Work, dataset_settings: Settings) -> list[ShardSelection]:
    """Index all shards, and check that the dataset has samples and usable labels."""
    with announce_if_slow("Indexing the images ..."):
        images = list(work.data.select_samples())
    for index, positions in images:
        if len(positions):
            build_checks(work).check_labels(index.iter_refs(positions[:LABEL_CHECK_SAMPLES]))
            return images
    name = "path" if "path" in dataset_settings else "shards"
    location = dataset_settings[name]
    if keys := dataset_settings["keys"]:
        raise UsageError(
            f"dataset.{name}: None of the samples that dataset.keys={keys} lists is in {location}. "
            "Check that the list belongs to this dataset."
        )
    raise UsageError(
        f"dataset.{name}: There are no samples in {location}. Check the path and the settings that "
        "select samples, such as dataset.split."
    )
