"""Let the audit of a checkpoint reuse what the audits of others have computed about the images."""

from collections.abc import Mapping
from typing import Any, cast

from ...core.storage import RunDir
from ...studies.base.work import Work
from ...studies.base.work.provenance import build_provenance
from ..findings.manifest import Located, read_manifest
from ..findings.rows import EVIDENCE
from ..similarity.rows import SIMILARITY

SHARED_PROPERTIES = ("preprocessing", "class_names", "n_classes")


def reuse_earlier_audit(
    earlier: str | None, settings: Mapping[str, Any], work: Work
) -> Located | None:
    """Reuse an earlier audit's embeddings and duplicate matches, and return its object boxes.

    The objects are returned only if both models have the same input and the same classes, because
    they are stored with the model's index of their class and their share of its input.
    """
    if not earlier:
        return None
    source, target = RunDir(earlier, SIMILARITY), RunDir(settings["out"], SIMILARITY)
    if not target.list_parts():
        for part in source.list_parts():
            content = cast(bytes, source.fs.read_bytes(source.get_part_path(part)))
            target.write(target.get_part_path(part), content)
    search = RunDir(earlier, EVIDENCE)
    manifest = read_manifest(search)
    if "located" not in manifest:
        return None
    stored, own = search.read_provenance(manifest["evidence"]), build_provenance(settings, work)
    is_alike = all(stored.get(key) == own[key] for key in SHARED_PROPERTIES)
    return manifest["located"] if is_alike else None
