"""Copy what a co-author needs beside a run directory: the user's code, and the list of images."""

from collections.abc import Iterator

from ...core.components.user_code.functions import iter_function_settings
from ...core.components.user_code.snapshot_files import list_private_networks, read_snapshot
from ...core.storage import RunDir, Storage
from ...core.storage.parts import find_distinct_rows
from ...core.system.file_names import escape_name, key_to_path
from ...core.system.variable_references import hide_variables
from ...data.key_lists import format_key_list
from .write_errors import write_file


def export_code(run: RunDir, destination: Storage) -> list[int]:
    """Write the files for all rows of a view without running any code, and return their sizes."""
    sizes = []
    for name, content in (*_iter_image_lists(run), *_iter_code_files(run)):
        write_file(destination, destination.path(name), content)
        sizes.append(len(content))
    return sizes


def _iter_image_lists(run: RunDir) -> Iterator[tuple[str, bytes]]:
    """Yield a list of each data set's images, as `dataset.keys` reads it."""
    columns = ["dataset", "shard", "key"]
    images_by_dataset: dict[str, list[tuple[str, str]]] = {}
    for dataset, shard, key in sorted(find_distinct_rows(run.read(columns), columns)[0]):
        images_by_dataset.setdefault(dataset, []).append((shard, key))
    for dataset, images in images_by_dataset.items():
        yield f"images-{escape_name(dataset)}.txt", format_key_list(images).encode()


def _iter_code_files(run: RunDir) -> Iterator[tuple[str, bytes]]:
    """Yield each function as the file that commands read and as source files, and each module."""
    settings = [stored.command_settings for stored in run.read_stored_settings()]
    names = {node["snapshot"]: node["name"] for _, node in iter_function_settings(settings)}
    for digest, function_name in names.items():
        snapshot = read_snapshot(digest, [run])
        yield f"{snapshot.digest}.zip", snapshot.encode()
        for module, source in snapshot.sources.items():
            path = f"{escape_name(function_name)}-{snapshot.digest}"
            text = hide_variables(source.remove_script().text)
            yield f"{path}/{key_to_path(source.name_file(module))}", text.encode()
    for file in list_private_networks(settings):
        yield file.name, file.read_bytes()
