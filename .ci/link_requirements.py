"""Give a new environment exactly the dependencies that its installed pixel-quorum declares.

They are linked from the environment that runs this script, because PyTorch has several gigabytes.

    .venv/bin/python .ci/link_requirements.py <site-packages of the new environment>
"""

import sys
import sysconfig
from importlib.metadata import Distribution, distributions
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name


def collect_requirements(project: Distribution, available: dict[str, Distribution]) -> set[str]:
    """Return the names of the distributions that pip would install with a project.

    Args:
        project: The project, without its extras.
        available: The installed distributions by their canonical names.

    Returns:
        The direct and indirect requirements.
    """
    visited: set[tuple[str, str]] = set()
    pending = [(project, "")]
    while pending:
        distribution, extra = pending.pop()
        for requirement in map(Requirement, distribution.requires or ()):
            if requirement.marker and not requirement.marker.evaluate({"extra": extra}):
                continue
            name = canonicalize_name(requirement.name)
            if name not in available or not requirement.specifier.contains(
                available[name].version, prereleases=True
            ):
                sys.exit(f"{distribution.name} needs {requirement}. Run `make setup`.")
            for required_extra in ("", *requirement.extras):
                if (name, required_extra) not in visited:
                    visited.add((name, required_extra))
                    pending.append((available[name], required_extra))
    return {name for name, _ in visited}


def list_files(distribution: Distribution) -> list[tuple[str, ...]]:
    """Return the parts of the paths of a distribution's files inside site-packages."""
    return [file.parts for file in distribution.files or () if file.parts[0] != ".."]


def link_requirements(source: Path, destination: Path) -> None:
    """Link the required distributions, so that no file of any other distribution is visible.

    Args:
        source: The site-packages that has all distributions.
        destination: The site-packages that has only pixel-quorum.
    """
    (project,) = distributions(name="pixel-quorum", path=[str(destination)])
    available = {canonicalize_name(item.name): item for item in distributions(path=[str(source)])}
    required = collect_requirements(project, available)
    # A directory such as `google/` is shared, so only the required parts of it are linked.
    shared_directories = {
        parts[:depth]
        for name in available.keys() - required
        for parts in list_files(available[name])
        for depth in range(1, len(parts))
    }
    links = set()
    for name in required:
        for parts in list_files(available[name]):
            prefixes = (parts[:depth] for depth in range(1, len(parts) + 1))
            links.add(next(prefix for prefix in prefixes if prefix not in shared_directories))
    for parts in links:
        link = destination.joinpath(*parts)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(source.joinpath(*parts))
    print(f"Linked {len(required)} of {len(available)} distributions.")


if __name__ == "__main__":
    link_requirements(Path(sysconfig.get_path("purelib")), Path(sys.argv[1]))
