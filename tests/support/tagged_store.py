"""The store `tagged://`, which lies in memory and reports ETags as object stores do."""

import hashlib

import fsspec
from fsspec.implementations.memory import MemoryFileSystem


class TaggedStore(MemoryFileSystem):
    protocol = "tagged"

    @classmethod
    def _strip_protocol(cls, path):
        return super()._strip_protocol(path.replace(f"{cls.protocol}://", "memory://"))

    def info(self, path, **kwargs):
        info = super().info(path, **kwargs)
        if info["type"] == "file":
            info["ETag"] = hashlib.sha256(self.store[info["name"]].getvalue()).hexdigest()
        return info


fsspec.register_implementation(TaggedStore.protocol, TaggedStore)
