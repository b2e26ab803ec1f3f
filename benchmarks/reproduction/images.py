"""Choose the images of an experiment, in a random order that does not depend on their number."""

import hashlib
import logging
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

import torch

from benchmarks.reproduction.definitions import ImageList, Prediction
from pixel_quorum.curves.build import build
from pixel_quorum.curves.work import CurvesWork
from pixel_quorum.data import SampleRef
from pixel_quorum.jobs import run as main_job

logger = logging.getLogger(__name__)

ImageId = tuple[str, str]
"""The shard and the key of an image."""

SEED = 0


def choose_images(image_list: ImageList, n: int, overrides: Sequence[str]) -> list[ImageId]:
    """Classify images in their random order until enough of them qualify.

    Of the user's `overrides`, only those of the dataset, the model and the plugins are used.

    Returns:
        The first `n` qualifying images, or all of them if the dataset has fewer. The result for a
        smaller `n` is a prefix of the result for a larger `n`.
    """
    groups = ("dataset", "model", "plugins")
    relevant = [item for item in overrides if item.lstrip("+").startswith(groups)]
    arguments = ["dataset=imagenet", "methods=[random_0]", *image_list.model, *relevant]
    work = build(main_job.main.settings(arguments))
    predictions = _predict(work, shuffle_samples(work.data.index()))
    qualifying = (image for image, prediction in predictions if image_list.accepts(prediction))
    return list(islice(qualifying, n))


def shuffle_samples(refs: Iterable[SampleRef]) -> list[SampleRef]:
    """Sort samples by a seeded hash of their keys, whatever their location or their shards."""
    return sorted(
        refs, key=lambda ref: (hashlib.sha256(f"{SEED} {ref.key}".encode()).digest(), ref.shard)
    )


def _predict(work: CurvesWork, refs: Iterable[SampleRef]) -> Iterator[tuple[ImageId, Prediction]]:
    """Yield each readable image with its prediction. The model runs only when one is requested."""
    for ref in refs:
        try:
            sample, image_CHW = work.load_image(ref)
        except ValueError as error:
            logger.warning("The image %s of %s is skipped: %s", ref.key, ref.shard, error)
            continue
        with torch.inference_mode():
            probability_K = work.model.probabilities(work.model.module(image_CHW[None]))[0]
        top_class = int(probability_K.argmax())
        label = sample.resolve_label(top_class)
        is_correct = None if label is None else label == top_class
        yield (
            (ref.shard, ref.key),
            Prediction(is_correct, float(probability_K[top_class]), top_class),
        )
