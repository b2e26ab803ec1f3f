"""Keep fsspec's cached listings from outliving a command."""

import sys


def release_file_systems() -> None:
    """Let fsspec forget its file systems, so that the next listing asks the store.

    fsspec would keep each of them, with all its listings, for the life of a notebook's process.
    """
    if fsspec := sys.modules.get("fsspec"):
        for file_system_class in list(fsspec.registry.values()):
            file_system_class.clear_instance_cache()
