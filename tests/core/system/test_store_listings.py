"""No file system of fsspec outlives the command that has used it."""

import sys
import weakref
from types import SimpleNamespace

from pixel_quorum.core.system.store_listings import close_azure_clients


def test_only_the_finalisers_of_azures_file_systems_run_early(monkeypatch):
    class AzureBlobFileSystem:
        pass

    closed, owners = [], [AzureBlobFileSystem(), set()]
    monkeypatch.setitem(
        sys.modules, "adlfs", SimpleNamespace(AzureBlobFileSystem=AzureBlobFileSystem)
    )
    finalisers = [weakref.finalize(owner, closed.append, owner) for owner in owners]
    close_azure_clients()
    assert closed == owners[:1] and finalisers[1].detach()
