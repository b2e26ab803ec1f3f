"""Recognise the files of the releases that kept no receipts, or kept them in a hidden folder."""

import posixpath
import re
from collections.abc import Callable, Iterator

ListFolder = Callable[[str], list[str]]
Read = Callable[[str], bytes | None]

_ROW_FOLDERS = ("results", "evidence", "audit", "masks", "repair_rows", "fill_trial_rows")
_RUN_FILES = {
    "": (
        r"config\.yaml|(command|dataset|pinned|clean_images)\.txt|verdict\.(json|md|xml)"
        r"|(progress|finished|reported|shards(-\w+)?|sweep|suspects|decision|fill_trial)\.json"
        r"|checkpoints\.json|(drift|recommendation)\.(md|csv)|drift\.parquet|setsum\.png"
        r"|(split_by_unit|located_boxes)\.csv|(curves|audit)\.log"
        r"|(summary|sweep|audit|findings|failure_groups|undesirable|checkpoints)\.(csv|parquet)"
        r"|(curves|comparisons|edits|standings|ranks|interactions|method_styles|profiles|agreement"
        r"|by_attribute|concepts|scores|annotations|extremes)\.parquet"
    ),
    "tables": r".*\.(txt|csv|md|tex)",
    "report": r"(index|drift|reevaluation)\.html|verdict\.json",
    "report/images": r"\d+\.js",
    "figures": r".*\.(pdf|svg|png|jpg)",
    "shown": r".*\.png",
    "scope": r".*\.json",
    "code": r".*\.json",
    "findings": r".*\.(json|sha256)",
    "inputs": r"classes\.txt",
    "predictions": r"problems\.csv",
    "wandb-runs": r".*\.json",
}
"""For each folder of a run directory, the names of the files that we wrote there."""
_CONTENTS = {
    "config.yaml": rb"(?m)^out: ",
    "summary.csv": rb"\A.*\bmethod\b",
    "scores.parquet": rb"fingerprint",
    "annotations.parquet": rb"(?s)shard.*stamp",
    "report/index.html": rb"pixelQuorum|Pixel Quorum",
}
"""What our files hold, for the names that a training also uses."""
_EXPORTED_FINDINGS = (
    "findings.csv",
    "findings.parquet",
    "samples.json",
    "labels.json",
    "data.json",
)
_MANIFEST = rb'(?s)\A\{\s*"format": .*"splits": .*"shards": '
_SINGLE_OUTPUTS = {
    r"[^/]*\.json": rb'(?s)"run": .*"promoted": ',  # The pointer to a baseline.
    r".*\.tar\.index": rb"",
    r"index/.*\.parquet": rb"pixel_quorum",  # The index of exported maps.
    r".*\.safetensors": rb'(?s)\A.{8}\{.{0,400}"weights_hash"|\A.{8}\{[^\0]*"prototypes":\{',
}


def list_earlier_files(list_folder: ListFolder, read: Read) -> Iterator[str]:
    """List our files in a run directory, a repair, packed tars or an export of findings."""
    names = set(list_folder(""))
    if "repair.json" in names and b'"fingerprint"' in (read("repair.json") or b""):
        yield from names  # A repair begins in an empty directory.
        yield from _walk(list_folder, "report")
    if "manifest.json" in names and re.search(_MANIFEST, read("manifest.json") or b""):
        yield from ("manifest.json", "classnames.txt")
    if names.issuperset(_EXPORTED_FINDINGS):
        yield from _EXPORTED_FINDINGS
        for folder in ("sheets", "fields", "images"):
            yield from _walk(list_folder, folder)
    if _is_run_directory(names, list_folder, read):
        for folder, pattern in _RUN_FILES.items():
            for file in filter(re.compile(pattern).fullmatch, list_folder(folder)):
                name = posixpath.join(folder, file)
                if name not in _CONTENTS or re.search(_CONTENTS[name], read(name) or b""):
                    yield name


def is_earlier_output(name: str, read: Read) -> bool:
    """Recognise a file that we wrote outside a run directory, by its content or its neighbour."""
    if name.endswith(".tar"):
        return read(f"{name}.index") is not None
    return any(
        re.fullmatch(pattern, name) and re.search(content, read(name) or b"")
        for pattern, content in _SINGLE_OUTPUTS.items()
    )


def _is_run_directory(names: set[str], list_folder: ListFolder, read: Read) -> bool:
    commands = read("command.txt") or b"" if "command.txt" in names else b""
    parts = (part for folder in names.intersection(_ROW_FOLDERS) for part in list_folder(folder))
    return (
        re.match(rb"\d{4}-\d\d-\d\dT\S+ (pixel-quorum |jobs\.|python )", commands) is not None
        or any(re.search(r"-[0-9a-f]{12,}\b.*\.parquet$", part) for part in parts)
        or ("verdict.xml" in names and b'"verdict": ' in (read("verdict.json") or b""))
        or ("checkpoints" in names and "checkpoints.parquet" in names)
    )


def _walk(list_folder: ListFolder, folder: str) -> Iterator[str]:
    """List everything below a folder. The listing of a file is that file itself."""
    names = list_folder(folder)
    if names != [posixpath.basename(folder)] or list_folder(posixpath.join(folder, names[0])):
        for name in names:
            yield posixpath.join(folder, name)
            yield from _walk(list_folder, posixpath.join(folder, name))
