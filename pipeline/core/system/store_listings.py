"""Keep fsspec's file systems and their cached listings from outliving a command."""

import gc
import sys
import weakref


def release_file_systems() -> None:
    """Let fsspec forget its file systems, so that the next listing asks the store.

    fsspec would keep each of them, with all its listings, for the life of a notebook's process.
    """
    if fsspec := sys.modules.get("fsspec"):
        for file_system_class in list(fsspec.registry.values()):
            file_system_class.clear_instance_cache()


def close_azure_clients() -> None:
    """Run the finalisers of adlfs now. At exit, fsspec may have stopped the thread that they need.

    They keep their file systems alive, so releasing those is not enough.
    """
    if adlfs := sys.modules.get("adlfs"):
        gc.unfreeze()
        for finaliser in [own for own in gc.get_objects() if type(own) is weakref.finalize]:
            if (call := finaliser.peek()) and isinstance(call[0], adlfs.AzureBlobFileSystem):
                finaliser()
