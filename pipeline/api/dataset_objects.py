"""Store a PyTorch or Hugging Face data set as files, which the workers can read."""

import os
import pickle
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import torch
from PIL import ExifTags, Image
from torch import Tensor
from torch.utils.data import DataLoader, Subset
from torchvision.datasets.folder import ImageFolder

from ..core.system.csv_text import format_csv
from ..core.system.files import write_atomically
from ..data.decoding.images import read_image
from ..data.folders.path_conventions import derive_key
from ..data.folders.path_matching import get_image_extension
from ..errors import UsageError
from ..models import ImagePreprocessor
from ..models.colours import Palette
from .data_configs import DataConfig, are_same_inputs, infer_data_config, select_compared
from .dataset_folders import FIRST_NAME, LIST_NAME
from .dataset_items import (
    Item,
    find_attribute,
    is_indexed,
    is_ordered_loader,
    iterate_items,
    order_loader,
    read_class_names,
)
from .input_files import N_OWN_INPUTS, InputWriter, WrittenFiles
from .tensor_transforms import read_tensors, try_transform
from .transforms import Transform, apply_transform


@dataclass(frozen=True)
class StoredDataset:
    """A data set in the form in which a command reads it.

    Attributes:
        paths: The caller's own paths, or the path of the list that was written.
        name: The name of the data set, if it is such a list.
        box_settings: The settings with which the boxes of that list are read.
        data_config: The preprocessing that gives the inputs which the caller's code gives. It is
            None if the images are raw and there is no transform.
        class_names: The names by label, if the data set has any.
        is_transformed: Whether its files hold the results of the caller's transform.
        applied_settings: The caller's settings that have already taken effect on its files.
        image_root: The folder of its images, if they are read in place through a list.
        own_inputs: A few of the inputs that the caller's code gives, by their position in the list.
        palette: The values of colours, if the mean and std of `data_config` only restore files.
        image_sizes: The heights and widths of the images before the caller's transform, if known.
    """

    paths: Sequence[str]
    data_config: DataConfig | None = None
    name: str | None = None
    box_settings: Sequence[str] = ()
    class_names: Sequence[str] = ()
    is_transformed: bool = False
    applied_settings: Sequence[str] = ()
    image_root: str | None = None
    own_inputs: Mapping[int, Tensor] = field(default_factory=dict)
    palette: Palette | None = None
    image_sizes: Collection[tuple[int, int]] = ()

    @property
    def settings(self) -> list[str]:
        """The arguments that tell a command how to read `paths`."""
        settings = [f"dataset.name={self.name}"] if self.name else []
        if self.image_root:  # The loader of `ImageFolder` does not turn images upright.
            settings += [f"dataset.image_root={self.image_root}", "dataset.exif=false"]
        return [*settings, *self.box_settings]


def store_dataset(
    dataset: Any,
    transform: Transform | None,
    directory: Path,
    n_channels: int = 3,
    *,
    in_place: bool = True,
    stated_normalisation: DataConfig | None = None,
    default_transform: Transform | None = None,
) -> StoredDataset:
    """Write the list of a data set's images, and the images too unless they can be read `in_place`.

    Raw images without any other transform get `default_transform`.

    Raises:
        UsageError: If the items are not images with labels, or if their transform is random.
    """
    _check_is_one_split(dataset)
    dataset = order_loader(dataset)
    class_names = read_class_names(dataset)
    if (folder := _select_from_folder(dataset)) is not None:
        transform = _combine_transforms(folder, transform) or default_transform
        config = transform and infer_data_config(transform)
        is_plain = in_place and (config or not transform)
        if is_plain and _can_be_read_in_place(folder, transform, config):
            records = _list_files(folder, partial(os.path.relpath, start=folder.root))
            stored = write_list(WrittenFiles(records, config), class_names, directory)
            images = _load_first_images(folder) if transform else ()
            own_inputs = {position: apply_transform(transform, x) for position, x in images}
            return replace(stored, image_root=os.path.abspath(folder.root), own_inputs=own_inputs)
        transform = folder.transform = transform and partial(apply_transform, transform)
        dataset = folder
    with _open_passes(dataset) as read_items:
        writer = InputWriter(
            read_items=read_items,
            directory=directory,
            transform=transform,
            own_transform=find_attribute(dataset, "transform"),
            n_channels=n_channels,
            stated_normalisation=stated_normalisation or {},
        )
        if transform is None and writer.has_raw_images:
            writer = replace(writer, transform=default_transform)
        writer.check_is_repeatable()
        stored = write_list(writer.write(), class_names, directory)
        return replace(stored, own_inputs=writer.compute_own_inputs())


def store_training_set(dataset: Any, directory: Path) -> str:
    """Write the list of training images, whose sampler and transform may be random."""
    _check_is_one_split(dataset)
    dataset = order_loader(dataset, allows_random=True)
    if isinstance(dataset, DataLoader):  # Its collate function may blend images, as MixUp does.
        with suppress(UsageError, StopIteration):
            next(iterate_items(dataset.dataset))
            dataset = dataset.dataset
    folder = _select_from_folder(dataset)
    if folder is not None and all(get_image_extension(str(path)) for path, _ in folder.samples):
        files = WrittenFiles(_list_files(folder, os.path.abspath))
    else:
        transform = find_attribute(dataset, "transform")
        with _open_passes(dataset) as passes:
            files = InputWriter(
                read_items=passes, directory=directory, own_transform=transform
            ).write()
    return write_list(files, read_class_names(dataset), directory).paths[0]


def write_list(files: WrittenFiles, class_names: Sequence[str], directory: Path) -> StoredDataset:
    """Write the list of some files, with the name of each label."""
    # A class that occurs only beside other labels would get no name from this column.
    are_single = not any(isinstance(record.get("label"), str) for record in files.records)
    for record in files.records if are_single else ():
        if isinstance(label := record.get("label"), int) and label < len(class_names):
            record["class_name"] = class_names[label]
    columns = list(dict.fromkeys(name for record in files.records for name in record))
    directory.mkdir(parents=True, exist_ok=True)
    write_atomically(str(directory / LIST_NAME), format_csv(columns, files.records).encode())
    return StoredDataset(
        [str(directory / LIST_NAME)],
        files.data_config,
        name=FIRST_NAME,
        class_names=class_names,
        is_transformed=files.are_transformed,
        palette=files.palette,
        image_sizes=files.image_sizes,
    )


def _combine_transforms(folder: ImageFolder, transform: Transform | None) -> Transform | None:
    """Let the caller's transform follow the folder's own, unless it can only replace it."""
    own = folder.transform
    if own is None or transform is None or own is transform:
        return transform or own
    images = [image for _, image in _load_first_images(folder)]
    replaced = [try_transform(transform, image) for image in images]
    results = list(map(own, images))
    if results and all(isinstance(x, Tensor) and x.is_floating_point() for x in results):
        are_same = (
            y is not None and torch.equal(x, y) for x, y in zip(results, replaced, strict=True)
        )
        if all(are_same) or try_transform(transform, results[0].clone()) is None:
            return transform
        if read_tensors(results, transform).transform is None:
            return own if replaced[0] is None else transform
    elif results and try_transform(transform, results[0]) is None:
        return transform
    return lambda image: apply_transform(transform, own(image))


def _load_first_images(folder: ImageFolder) -> Iterator[tuple[int, Any]]:
    """Yield a few images with their positions. A damaged file becomes a failed row instead."""
    for position, (path, _) in enumerate(folder.samples[:N_OWN_INPUTS]):
        with suppress(OSError):
            yield position, folder.loader(path)


def _check_is_one_split(dataset: Any) -> None:
    """Raise UsageError for a dictionary of data sets."""
    if isinstance(dataset, Mapping):
        raise UsageError(f"dataset: It has several splits. Pass one of {', '.join(dataset)}.")


def _select_from_folder(dataset: Any) -> ImageFolder | None:
    """Return a copy of a plain `ImageFolder` with only a subset's files, or None for other data."""
    if type(dataset) is ImageFolder and dataset.target_transform is None:
        return copy(dataset)
    if type(dataset) is not Subset or (folder := _select_from_folder(dataset.dataset)) is None:
        return None
    folder.samples = [folder.samples[index] for index in dataset.indices]
    return folder if 0 < len(set(folder.samples)) == len(folder.samples) else None


def _list_files(folder: ImageFolder, spell: Callable[[str], str]) -> list[dict[str, Any]]:
    """Return the lines of a list for the files of a folder."""
    return [{"path": spell(path), "label": int(label)} for path, label in folder.samples]


def _can_be_read_in_place(
    folder: ImageFolder, transform: Transform | None, config: DataConfig | None
) -> bool:
    """Compare our inputs with the caller's, on a sample and on every file that is not plain."""
    paths = [str(path) for path, _ in folder.samples]
    if not all(map(get_image_extension, paths)):
        return False
    for path in chain(select_compared(paths), filter(_has_special_pixels, paths)):
        try:
            theirs = folder.loader(path)
        except OSError:  # A damaged file becomes a failed row.
            continue
        try:
            ours = read_image(Path(path).read_bytes())
            if config is None:
                is_same = np.array_equal(np.asarray(ours), np.asarray(theirs))
            else:
                inputs = ImagePreprocessor(config)(ours), apply_transform(transform, theirs)
                is_same = are_same_inputs(*inputs, config)
        except ValueError:
            return False
        if not is_same:
            return False
    return True


def _has_special_pixels(path: str) -> bool:
    """Return whether a header shows transparency, depth or a rotation, on which loaders differ."""
    with suppress(OSError), Image.open(path) as image:
        is_turned = "exif" in image.info and image.getexif().get(ExifTags.Base.Orientation, 1) != 1
        return image.mode not in ("RGB", "L") or image.has_transparency_data or is_turned
    return False


@contextmanager
def _open_passes(dataset: Any) -> Iterator[Callable[[], Iterator[Item]]]:
    """Provide a function that starts a pass. A stream is read once, into a temporary file."""
    if type(dataset) is ImageFolder:
        yield partial(_iterate_named_items, dataset)
    elif is_indexed(dataset) or is_ordered_loader(dataset):
        yield partial(iterate_items, dataset)
    else:
        with TemporaryDirectory() as directory:
            spool = Path(directory, "items")
            with spool.open("wb") as file:
                for item in iterate_items(dataset):
                    pickle.dump(item, file)
            yield partial(_iterate_pickled_items, spool)


def _iterate_named_items(folder: ImageFolder) -> Iterator[Item]:
    """Yield the examples of a folder under the names of their files."""
    for (path, _), item in zip(folder.samples, iterate_items(folder), strict=True):
        yield item._replace(name=derive_key(Path(os.path.relpath(path, folder.root)).as_posix()))


def _iterate_pickled_items(spool: Path) -> Iterator[Item]:
    """Yield the examples that `_open_passes` has written."""
    with spool.open("rb") as file:
        while file.peek(1):
            yield pickle.load(file)
