"""Run a job as a command line program.

A usage error is reported in one line on standard error, with exit status 2. Work that had to stop
is reported in one line with exit status 1.
"""

import atexit
import gc
import inspect
import logging
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial, wraps
from itertools import islice
from pathlib import Path
from typing import Any, NoReturn

from hydra.core.utils import configure_log
from omegaconf import DictConfig, OmegaConf

from ...core.components.metric_settings import DEFAULT_METRICS
from ...core.components.options import read_options
from ...core.components.user_code.debugging import allow_debugging
from ...core.components.user_code.functions import unpack_functions
from ...core.system.allocation import count_usable_cores
from ...core.system.command_caches import clear_command_caches
from ...core.system.containers import (
    explain_unwritable,
    is_in_image,
    require_temporary_directory,
    vanishes_with_container,
)
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.files import DISK_ERRNOS
from ...core.system.logged_warnings import is_warning, print_warnings
from ...core.system.pipe_permission import allow_pipes
from ...core.system.store_listings import close_azure_clients, release_file_systems
from ...core.system.terminal import guard_output
from ...data.moving import use_command_locations
from ...errors import MultilineUsageError, RunError, UsageError
from ..run.requested_gpus import check_requested_gpu
from ..run.settings import TORCH_ENVIRONMENT
from ..sweep import Sweep
from ..sweep.grid import run_in_turn
from . import history
from .arguments import find_typed_pipes, split_arguments
from .composition import compose_config, resolve_settings, split_overrides
from .dataset_names import separate_from_stored_datasets, separate_swept_datasets
from .help_text import format_help
from .hydra_flags import HYDRA_FLAGS, answer_hydra_flag
from .hydra_settings import check_hydra_settings, expand_configured_sweep
from .job_schemas import RunConfig
from .named_lists import NamedList
from .output_files import check_output_files
from .schema import register_schema
from .sweeps import iterate_valid_settings, parse_sweep
from .yaml_files import SEARCH_PATH_PREFIX

OBJECT_STORE_PACKAGES = (
    "aiobotocore",
    "aiohttp",
    "azure.",
    "botocore",
    "gcsfs",
    "google.api_core",
    "google.auth",
)
"""An exception of these packages means that a store is unreachable or rejects the credentials."""
STDERR_DESCRIPTOR = 2
OBJECTS_PER_COLLECTION = 10_000
"""The threshold of the garbage collector, whose default takes a sixth of the time of imports."""
RESULT_SETTINGS = ("out", "to", "picture", "file")


@dataclass(frozen=True)
class Command:
    """A job as the command `pixel-quorum <name>`. Calling the object runs it with `sys.argv`.

    Attributes:
        schema: The dataclass with the types and limits of the settings.
        job: Runs the command with composed settings.
        translate: Converts the job's special arguments into flags and `key=value` overrides.
        sweep: Runs all cells of a sweep together and returns the exit status. Without it, `job`
            runs once for each cell.
        positional_setting: The setting that receives the paths that are given without a key.
    """

    name: str
    schema: type
    job: Callable[[dict[str, Any]], object]
    translate: Callable[[list[str]], list[str]] = list
    sweep: Callable[[Sweep], int] | None = None
    positional_setting: str = ""

    def settings(self, overrides: Sequence[str], *, here: bool = True) -> dict[str, Any]:
        """Compose the settings that the job would receive, without running it.

        With `here=False`, the job runs on another machine, so local paths and addresses are neither
        expanded nor checked.
        """
        overrides = unpack_functions(overrides)
        _, assignments = split_arguments(overrides, self.name, self.positional_setting)
        settings = self._compose_settings(assignments, here=here)
        settings.pop("sweep", None)  # Only the code that runs a sweep reads this setting.
        return settings

    def read_config(self, settings: Mapping[str, Any]) -> Any:
        """Convert composed settings to a frozen instance of the schema."""
        return read_options(self.schema, settings)

    def parse(self, arguments: Sequence[str], *, here: bool = True) -> Sweep:
        """Read a whole command line without running it. Without `-m`, the result has one cell."""
        arguments = unpack_functions(arguments)
        flags, overrides = self._split(arguments)
        overrides += _list_search_paths(flags)
        config_name = flags.get("--config-name", "")
        compose = partial(self._compose_settings, here=here, config_name=config_name)
        if "--multirun" in flags:
            return parse_sweep(overrides, partial(compose, is_sweep=True))
        settings = compose(overrides)
        settings.pop("sweep", None)
        return Sweep.of_single_run(settings)

    def __call__(self) -> None:
        """Run the command with the arguments in `sys.argv`, and exit if it fails.

        The exit status is 2 for a usage error, 1 if the work had to stop, and 130 after an
        interrupt. Any other exception is raised again. A sweep has its own status.
        The call also configures the whole process: its output streams, logging, import path and
        cache directories.
        """
        _prepare_process()
        # PyTorch would ignore a CPU quota. A submitted job must not inherit this machine's limit.
        if self.name != "submit" and (n_cores := count_usable_cores()) < (os.cpu_count() or 1):
            os.environ.setdefault("OMP_NUM_THREADS", str(n_cores))
        try:
            status = self.run(sys.argv[1:], owns_process=True)
        except (Exception, KeyboardInterrupt) as error:
            _exit_with_message(error)
        finally:
            close_azure_clients()
        if status:
            sys.exit(status)

    def run(self, arguments: Sequence[str], *, owns_process: bool = False) -> int:
        """Run a command line in this process, and return its exit status. Errors are raised.

        Logging is configured only if the command owns its process.
        """
        previous_command = history.CURRENT_COMMAND.copy()
        clear_command_caches()
        release_file_systems()
        try:
            with allow_debugging(), print_warnings():
                self._dispatch(self.translate(list(arguments)), owns_process)
        except SystemExit as end:
            if not isinstance(end.code, int):
                raise
            return end.code
        finally:
            history.CURRENT_COMMAND[:] = previous_command
            clear_command_caches()
        return 0

    def list_recorded_words(self, arguments: Sequence[str]) -> list[str]:
        """Return the command that `command.txt` records for some translated arguments."""
        flags, overrides = self._split(arguments)
        sweep_flag = ["-m"] if "--multirun" in flags else []
        config_flags = [f"{flag}={x}" for flag, x in flags.items() if flag.startswith("--config-")]
        return ["pixel-quorum", self.name, *sweep_flag, *config_flags, *overrides]

    def _split(self, arguments: Sequence[str]) -> tuple[dict[str, str], list[str]]:
        """Separate the flags from the overrides, and add those of a sweep that a file holds."""
        flags, overrides = split_arguments(arguments, self.name, self.positional_setting)
        if not {"--help", "--help-all", "--cfg", *HYDRA_FLAGS}.isdisjoint(flags):
            return flags, overrides
        search_paths = _list_search_paths(flags)
        is_sweep, expanded = expand_configured_sweep(
            flags.get("--config-name", self.name),
            self.schema,
            [*overrides, *search_paths],
            is_sweep="--multirun" in flags,
        )
        flags |= {"--multirun": ""} if is_sweep else {}
        return flags, [override for override in expanded if override not in search_paths]

    def _compose_settings(
        self,
        overrides: Sequence[str],
        *,
        here: bool = True,
        is_sweep: bool = False,
        config_name: str = "",
    ) -> dict[str, Any]:
        """Compose and validate the settings, including the `sweep` group."""
        config = compose_config(config_name or self.name, self.schema, overrides)
        check_hydra_settings(config, overrides, is_sweep=is_sweep)
        return resolve_settings(config, self.schema, here=here)

    def _dispatch(self, arguments: Sequence[str], owns_process: bool) -> None:
        """Print the help, hand over to Hydra or run the job, as the flags request."""
        arguments = unpack_functions(arguments)
        flags, overrides = self._split(arguments)
        history.CURRENT_COMMAND[:] = self.list_recorded_words(arguments)
        overrides += _list_search_paths(flags)
        if "--help" in flags or "--help-all" in flags:
            self._print_help(overrides, complete="--help-all" in flags)
        elif flags.keys() & HYDRA_FLAGS:
            answer_hydra_flag(flags, overrides, self.name, self.schema)
        else:
            with allow_pipes(find_typed_pipes(overrides)):
                self._run(flags, overrides, owns_process)

    def _print_help(self, overrides: Sequence[str], *, complete: bool) -> None:
        """Print the job's module docstring and its settings."""
        description = sys.modules[self.job.__module__].__doc__ or ""
        choices, _ = split_overrides(overrides, self.schema)
        listed = NamedList.read("metrics", overrides)
        metrics = [x.choice for x in listed.entries.values()] if listed else list(DEFAULT_METRICS)
        print(format_help(self.name, description, choices, metrics, complete=complete))

    def _run(self, flags: Mapping[str, str], overrides: Sequence[str], owns_process: bool) -> None:
        """Compose the settings, and then print them (`--cfg`), run a sweep or run the job once.

        A sweep ends the process with its exit status instead of returning.
        """
        is_sweep = "--multirun" in flags
        config_name = flags.get("--config-name", self.name)
        search_paths = [word for word in overrides if word.startswith(SEARCH_PATH_PREFIX)]
        config = compose_config(config_name, self.schema, search_paths if is_sweep else overrides)
        if "--cfg" in flags:
            print(_format_config(config, flags), end="")
            return
        if owns_process:
            _configure_logging(config, overrides)
            _prepare_ray_import(config, overrides)
        if is_sweep:
            compose = partial(self._compose_settings, is_sweep=True, config_name=config_name)
            sweep = parse_sweep(overrides, compose)
            _prepare_machine(iterate_valid_settings(sweep))
            valid_cells = iterate_valid_settings(sweep)
            sweeps_out = any(axis.option.lstrip("+") == "out" for axis in sweep.axes)
            cells = list(valid_cells if sweeps_out else islice(valid_cells, 1))
            for settings in cells:
                check_output_files(self.name, settings, is_sweep=True)
            with _use_locations_of(cells):
                sweep = separate_swept_datasets(self.name, sweep, overrides)
                if self.sweep:
                    sys.exit(self.sweep(sweep))
                run_in_turn(sweep, self.job)
                sys.exit(0)
        check_hydra_settings(config, overrides, is_sweep=False)
        settings = resolve_settings(config, self.schema)
        settings.pop("sweep", None)
        _prepare_machine([settings])
        check_output_files(self.name, settings)
        with _use_locations_of([settings]):
            self.job(separate_from_stored_datasets(self.name, settings, overrides))


def entry_point(
    name: str,
    schema: type,
    translate: Callable[[list[str]], list[str]] = list,
    sweep: Callable[[Sweep], int] | None = None,
    positional_setting: str = "",
) -> Callable[[Callable[..., None]], Command]:
    """Return a decorator that turns a job's main function into a `Command`.

    The function has one or both of these parameters:

    - `config` receives the settings as a frozen instance of `schema`.
    - `settings` receives them as a dictionary, for a job that stores them or builds components.

    The call also registers `schema` in Hydra's global config store. `Command` describes the
    arguments.
    """
    register_schema(f"{name}_schema", schema)
    # A job that extends `run` selects its own schema with `override schema: <name>`. Other
    # jobs get no such entry, because Hydra copies the whole store for each composition.
    if issubclass(schema, RunConfig):
        register_schema(name, schema, group="schema")

    def build_command(main: Callable[..., None]) -> Command:
        parameters = inspect.signature(main).parameters

        @wraps(main)
        def job(settings: dict[str, Any]) -> None:
            arguments = {"config": command.read_config(settings), "settings": settings}
            main(**{parameter: arguments[parameter] for parameter in parameters})

        command = Command(name, schema, job, translate, sweep, positional_setting)
        return command

    return build_command


def _use_locations_of(cells: Sequence[Mapping[str, Any]]) -> AbstractContextManager[None]:
    """Tell the datasets of a command its run directories, and where their images have moved."""
    directories = [cell["out"] for cell in cells if cell.get("out")]
    return use_command_locations(directories, cells[0].get("shards") if cells else None)


def _list_search_paths(flags: Mapping[str, str]) -> list[str]:
    """Return the overrides for the flags that name a folder of the user's presets."""
    folders = [flags[flag] for flag in ("--config-dir", "--config-path") if flag in flags]
    return [f"hydra.searchpath=[{Path(folder).absolute()}]" for folder in folders]


def _prepare_process() -> None:
    """Set up the encoding, output streams, threads and import path of a command's own process.

    In an ASCII locale, the process is replaced by a new run of the same command in UTF-8 mode.
    """
    if sys.getfilesystemencoding() == "ascii" and os.environ.get("PYTHONUTF8") != "1":
        # File names with other characters cannot be read in this locale, so restart in UTF-8 mode.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONUTF8": "1"})
    guard_output()
    # This process checks the model while its workers start, and may be the only worker itself.
    os.environ.update(TORCH_ENVIRONMENT | os.environ)
    sys.path.append(os.getcwd())  # Plugins may be here. They must not shadow installed packages.
    gc.set_threshold(OBJECTS_PER_COLLECTION)
    atexit.register(_skip_final_garbage_collection)


def _skip_final_garbage_collection() -> None:
    """Save the time that Python spends at exit on scanning all of PyTorch's objects."""
    gc.freeze()
    # Triton, which PyTorch imports on Linux, would list its uncollected objects as leaks.
    if "triton._C.libtriton" in sys.modules:
        with open(os.devnull, "wb") as nowhere:
            os.dup2(nowhere.fileno(), STDERR_DESCRIPTOR)


def _configure_logging(config: DictConfig, overrides: Sequence[str]) -> None:
    """Log our own progress and only the warnings of other libraries, unless the user chooses."""
    config.hydra.runtime.output_dir = os.getcwd()  # Hydra's file handlers write there.
    configure_log(config.hydra.job_logging, config.hydra.verbose)
    if config.hydra.verbose or "hydra/job_logging=" in " ".join(overrides):
        return
    logging.getLogger().setLevel(logging.WARNING)
    logging.getLogger("pixel_quorum").setLevel(logging.INFO)
    for handler in logging.getLogger().handlers:
        handler.addFilter(partial(_should_log, set()))


def _prepare_ray_import(config: DictConfig, overrides: Sequence[str]) -> None:
    """Keep an embedded Ray on loopback, even if a plugin or a function imports Ray first."""
    # The config of a sweep does not have its overrides yet.
    names = {word.lstrip("+").partition("=")[0] for word in overrides}
    if not names.isdisjoint(["cluster", "cluster.address"]):
        return
    if OmegaConf.select(config, "cluster.address", default="") is None:
        from ..run.workers.embedded_ray import set_default_ray_variables

        set_default_ray_variables()


def _should_log(seen: set[str], record: logging.LogRecord) -> bool:
    """Leave our warnings to their own channel, and let each remark about a list pass once."""
    if is_warning(record) or not record.name.startswith("pixel_quorum.data.packers"):
        return not is_warning(record)
    is_new = record.getMessage() not in seen
    seen.add(record.getMessage())
    return is_new


def _format_config(config: DictConfig, flags: Mapping[str, str]) -> str:
    """Format the settings as Hydra's flags `--cfg`, `--package` and `--resolve` request."""
    scope = flags["--cfg"]
    package = flags.get("--package", "_global_")
    if scope != "all":
        keys = [str(key) for key in config if (key == "hydra") == (scope == "hydra")]
        config = OmegaConf.masked_copy(config, keys)
    node: Any = config if package == "_global_" else OmegaConf.select(config, package)
    if node is None:
        raise UsageError(
            f"--package {package}: There is no such setting. Leave out --package to see them all."
        )
    if not OmegaConf.is_config(node):
        return f"{node}\n"
    header = "" if package == "_global_" else f"# @package {package}\n"
    values = redact_secrets(OmegaConf.to_container(node, resolve="--resolve" in flags))
    return header + OmegaConf.to_yaml(values)


def _exit_with_message(error: BaseException) -> NoReturn:
    """Exit with a one-line message if the user can fix the error. Re-raise any other error.

    The exit status is 2 for a `UsageError`, 130 for an interrupt, and 1 for a `RunError` or a
    failure of a disk or an object store.
    """
    is_store_error = type(error).__module__.startswith(OBJECT_STORE_PACKAGES)
    if isinstance(error, UsageError | RunError):
        message = str(error) if isinstance(error, MultilineUsageError) else format_one_line(error)
        status = 2 if isinstance(error, UsageError) else 1
    elif isinstance(error, KeyboardInterrupt):
        message = "The command was interrupted. Finished work is kept; run it again to continue."
        status = 130
    elif is_store_error or getattr(error, "errno", None) in DISK_ERRNOS:
        path = getattr(error, "filename", None)
        fix = explain_unwritable(os.path.dirname(path)) if isinstance(path, str) else ""
        message = f"{end_sentence(format_one_line(error))} "
        message += fix or "Fix this and run the same command again."
        status = 1
    else:
        raise error
    print(f"error: {message}", file=sys.stderr)
    sys.exit(status)


def _prepare_machine(cells: Iterable[Mapping[str, Any] | None]) -> None:
    """Check the machine, and warn of results that would be lost with the container.

    Of the settings of a sweep's cells, only the first valid ones are read.
    """
    require_temporary_directory()
    if is_in_image():
        _warn_of_vanishing_results(next(filter(None, cells), {}))
    check_requested_gpu()


def _warn_of_vanishing_results(settings: Mapping[str, Any]) -> None:
    for name in (*RESULT_SETTINGS, *["baselines"] * bool(settings.get("promote"))):
        if isinstance(path := settings.get(name), str) and vanishes_with_container(path):
            print(
                f"warning: {name}={path}: This path is on no volume, so the results will be lost "
                "when the container is removed. Mount a directory, as with `docker run -v "
                f"/data:/data`, and set {name}= to a path below it, or to a URL.",
                file=sys.stderr,
            )
