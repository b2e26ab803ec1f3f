"""Read YAML settings in any Unicode encoding; errors name the file and the line.

Hydra finds and reads files through sources. This one decodes as the rest of the project does, fills
in what ours leave to their classes, and says in plain words what YAML lacks.

Files of conf/ say what differs from their classes' defaults. So a default stands once; commands,
--help and the reference know every setting. Files of other folders stay as they are: what a model's
or a data set's settings name is part of addresses, and rows made with such files would be computed
anew.
"""

import io
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import resources
from pathlib import Path
from threading import RLock
from typing import Any, ClassVar

import hydra
import yaml
from hydra.core.config_loader import ConfigLoader
from hydra.core.config_search_path import ConfigSearchPath
from hydra.core.global_hydra import GlobalHydra
from hydra.core.object_type import ObjectType
from hydra.core.plugins import Plugins
from hydra.plugins.config_source import ConfigLoadError, ConfigResult, ConfigSource
from hydra.plugins.search_path_plugin import SearchPathPlugin
from omegaconf import DictConfig, OmegaConf

from pipeline.compat.settings import as_then
from pipeline.config.typed import NONE, SettingKind, meant, stated
from pipeline.data.text import decoded
from pipeline.errors import UsageError
from pipeline.system.failures import one_line

CONF = Path(__file__).resolve().parents[2] / "conf"
"""Beside the package, in a checkout as where it is installed."""
SEARCHED = "hydra.searchpath="
"""Begins the option that names folders and packages with further files."""
TEXTS = re.compile(r"^((?:out|baseline|against)\s*:\s+)(\d[\w.+-]*)(?=\s*(?:#|$))", re.MULTILINE)
"""Settings of a job that are text, with a value that YAML takes for a number: 1.10 would be 1.1."""
_SAID = {
    r"character '\\t'": "a tab; write blanks",
    r"character '(.)' that cannot start": r"put text that begins with \1 in quotes",
    r"expected alphabetic or numeric": "put text that begins with * or & in quotes",
    r"could not find expected ':'": "no colon; write name: value",
    r"mapping values are not allowed": "a second colon, or too many blanks before the name; put "
    "text that holds a colon in quotes",
    r"found duplicate key (.+)": r"\1 is given twice; remove one",
    r"expected <block end>, but found '<scalar>'": "put all of the text in quotes",
    r"expected <block end>": "the name stands not below those around it; count the blanks",
    r"unexpected end of stream|expected ',' or": "a bracket or a quote is not closed",
}
"""What YAML's parser says, and what helps."""


def read_text(path: Path) -> str:
    """A file of settings as text. Raises UsageError where nobody can know its encoding."""
    return decoded(path.read_bytes(), str(path))


class Files(ConfigSource):
    """Files of a folder, `settings://<path>`, or of a package, `settings://pkg://<module>`."""

    def __init__(self, provider: str, path: str):
        super().__init__(provider, path)
        package = self.path.removeprefix("pkg://").replace("/", ".")
        try:
            of_package = self.path.startswith("pkg://")
            self._root: Any = resources.files(package) if of_package else Path(self.path)
        except (ModuleNotFoundError, TypeError, ValueError):
            self._root = Path(self.path)  # which is not there either

    @staticmethod
    def scheme() -> str:
        """Of Hydra's search path."""
        return "settings"

    def load_config(self, config_path: str) -> ConfigResult:
        """Settings and what the comment at the top says of their place."""
        file = self._root.joinpath(self._normalize_file_name(config_path))
        if not file.is_file():
            raise ConfigLoadError(f"Config not found : {file}")
        text = TEXTS.sub(r'\1"\2"', decoded(file.read_bytes(), str(file)))
        if Folders.earlier and file.parent == CONF:
            text = as_then(file.stem, text)
        try:
            header = self._get_header_dict(text)
            if Path(str(file)).is_relative_to(CONF):  # the slow reader tells mistakes
                quick = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
                config = OmegaConf.create(yaml.load(filled(text), quick))
            else:
                config = OmegaConf.load(io.StringIO(text))
        except yaml.MarkedYAMLError as error:
            raise UsageError(_told(error, text, str(file))) from None
        except (yaml.YAMLError, OSError, ValueError) as error:
            none = isinstance(error, OSError)
            said = "no settings; write name: value" if none else one_line(error)
            raise UsageError(f"{file}: {said}") from None
        if not isinstance(config, DictConfig):
            raise UsageError(f"{file}: a list, no settings; write name: value")
        if header["package"] is None and file.parent.name == "experiment":
            header["package"] = "_global_"  # which all experiments are
        return ConfigResult(self.provider, self.full_path(), config, header)

    def available(self) -> bool:
        """Whether there is such a folder."""
        return self._root.is_dir()

    def is_group(self, config_path: str) -> bool:
        """Whether files can be chosen there."""
        return self._root.joinpath(config_path).is_dir()

    def is_config(self, config_path: str) -> bool:
        """Whether this is one of them."""
        return self._root.joinpath(self._normalize_file_name(config_path)).is_file()

    def list(self, config_path: str, results_filter: ObjectType | None) -> list[str]:
        """Names of files and folders."""
        found: list[str] = []
        for one in self._root.joinpath(config_path).iterdir():
            self._list_add_result(found, f"{config_path}/{one.name}", one.name, results_filter)
        return sorted(found)


class Folders(SearchPathPlugin):
    """Where Hydra looks while we read settings; nothing to other programs that use it. `earlier`:
    whether the defaults of earlier releases hold."""

    searched: ClassVar[Sequence[str]] = ()
    earlier: ClassVar[bool] = False

    def manipulate_search_path(self, search_path: ConfigSearchPath) -> None:
        """Folders and packages by our source, what else there is by whoever knows it."""
        for place in self.searched:
            known = "://" not in place or place.startswith(("file://", "pkg://"))
            path = f"settings://{place.removeprefix('file://')}" if known else place
            search_path.append("settings", path)


Plugins.instance().register(Files)
Plugins.instance().register(Folders)
_one_at_a_time = RLock()


@contextmanager
def reading(given: Sequence[str] = (), *, earlier: bool = False) -> Iterator[ConfigLoader]:
    """Hydra with our files and those of further places that are `given`, beside one that a program
    may have under way."""
    listed = [one.removeprefix(SEARCHED) for one in given if one.startswith(SEARCHED)]
    places = [place for one in listed for place in meant(one, SettingKind(many=True))]
    with _one_at_a_time:
        theirs, before = GlobalHydra.instance().hydra, (Folders.searched, Folders.earlier)
        GlobalHydra.instance().clear()
        Folders.searched, Folders.earlier = (str(CONF), *places), earlier
        try:  # Hydra wants a folder, whose files it would read itself: one that has none
            with hydra.initialize_config_dir(str(Path(__file__).parent), version_base="1.3"):
                yield GlobalHydra.instance().config_loader()
        finally:
            GlobalHydra.instance().hydra = theirs
            Folders.searched, Folders.earlier = before


def _told(error: yaml.MarkedYAMLError, text: str, where: str) -> str:
    """File, line, what is wrong there."""
    problem, mark = error.problem or "", error.problem_mark or error.context_mark
    line = mark.line if mark else 0
    if "expected ':'" in problem and error.context_mark:
        line = error.context_mark.line
    before = text.splitlines()[max(0, line - 1) : line]
    if "mapping values" in problem and before and not re.search(r":(\s|$)|^\s*#", before[0]):
        return f"{where}:{line}: no colon with a blank behind it; write name: value"
    for words, help in _SAID.items():
        if found := re.search(words, problem):
            return f"{where}:{line + 1}: {found.expand(help)}"
    return f"{where}:{line + 1}: {problem}"


def filled(text: str) -> str:
    """The text of a settings file with a line for each setting that it leaves to a class."""
    rest, found = text.splitlines(), list[str]()
    while rest:
        found.append(rest.pop(0))
        target = re.match(r"( *)_target_: ([\w.]+)", found[-1])
        if not target:
            continue
        indent = target[1]
        blocks = dict[str, str]()  # what is given of this component, by setting
        while rest and rest[0].startswith(indent):
            line = rest.pop(0)
            if name := re.match(rf"{indent}(\w+):", line):
                blocks[name[1]] = line
            else:
                blocks[next(reversed(blocks))] += f"\n{line}"
        for name, one in (stated(target[2]) or {}).items():  # in the order of its class
            said = f"  # {one.comment}" if one.comment else ""
            if name in blocks:
                first, *others = blocks.pop(name).split("\n")
                given = [first if " # " in first else first + said, *others]
                found += filled("\n".join(given)).splitlines()
            elif one.default is not NONE:
                value = yaml.safe_dump(one.default, default_flow_style=True, width=10**6)
                found.append(f"{indent}{name}: {value.partition(chr(10))[0]}{said}")
        for block in blocks.values():
            found += filled(block).splitlines()
    return "\n".join(found)
