"""A sample from all classes that grows on demand, with the model's predictions for it."""

import time
from collections import Counter
from dataclasses import replace
from itertools import islice

import numpy as np
import torch
from scipy.special import logit
from torch import Tensor

from ..core.system.error_messages import format_one_line
from ..data import Sample
from ..data.classes.class_matching import ClassMapping
from ..data.shards import Shards
from ..models import Model
from ..studies.base.work import match_classes, preprocess_sample
from .preprocessing import Variant
from .sampling import draw_from_all_classes

MAX_DRAWN_IMAGES = 2000
MAX_FAILED_IMAGES = 64
UNLABELLED_IMAGES = 8


class ClassifiedSample:
    """The N labelled images that have been classified so far.

    Only the images of the latest step are kept in memory.

    Attributes:
        classes: The configured match between the dataset's classes and the model's outputs.
        labels: The labels of each image, in the dataset's numbering.
        failures: The errors of the images that were skipped.
    """

    def __init__(
        self, model: Model, data: Shards, time_limit_s: float, threshold: float | None = None
    ):
        self.model = model
        self._threshold = threshold
        self.classes = match_classes(data, model)
        if model.class_names and self.classes.model_indices is None:
            data = data.with_model_class_names(self.classes.names)
        self.data = data
        self.labels: list[tuple[int, ...]] = []
        self.failures: Counter[str] = Counter()
        self._class_sizes: list[int] = []
        self._images: dict[int, tuple[Sample, Tensor]] = {}
        self._logits: dict[tuple[int, Variant | None], np.ndarray] = {}
        self._unlabelled: list[Sample] = []
        n_classes = len(self.classes.model_indices or self.classes.names) or model.n_classes
        self._drawn = islice(draw_from_all_classes(data, n_classes), MAX_DRAWN_IMAGES)
        self._deadline = time.monotonic() + time_limit_s

    def __len__(self) -> int:
        return len(self.labels)

    @property
    def is_out_of_time(self) -> bool:
        """Whether the time limit has passed."""
        return time.monotonic() > self._deadline

    @property
    def label_N(self) -> np.ndarray:
        """The first label of each image."""
        return np.array([labels[0] for labels in self.labels], int)

    @property
    def weight_N(self) -> np.ndarray:
        """The weights that give each class the share that it has in the dataset."""
        _, class_N, counts = np.unique(self.label_N, return_inverse=True, return_counts=True)
        return np.array(self._class_sizes) / counts[class_N]

    def grow(self, n_images: int, variants: list[Variant]) -> bool:
        """Classify more images, also under some variants, and return whether there were any."""
        self._images = {}
        for ref, class_size in self._drawn:
            try:
                # The workers and every later command need the same images.
                sample = self.data.read(replace(ref, keeps_download=True))
                self._add(sample, class_size, variants)
            except Exception as error:  # The run stores this error in the row of the image.
                self.failures[format_one_line(error)] += 1
            may_have_labels = self.labels or any((self.classes.model_indices or {}).values())
            is_unlabelled = not may_have_labels and len(self._unlabelled) == UNLABELLED_IMAGES
            is_futile = is_unlabelled or self.failures.total() >= MAX_FAILED_IMAGES
            if len(self._images) == n_images or is_futile or self.is_out_of_time:
                break
        return bool(self._images)

    def get_outputs(self, label: int) -> tuple[int, ...]:
        """Return the outputs of the model that stand for a label under the present settings."""
        mapping = self.classes.model_indices
        return (label,) if mapping is None else mapping.get(label, ())

    def predict(self, image: int, variant: Variant | None = None) -> int:
        """Return an image's top output, or for two classes the one that the threshold chooses."""
        logits_K = self._classify(image, variant)
        if self._threshold is None or len(logits_K) != 2 or self.model.output == "sigmoid":
            return int(logits_K.argmax())
        return int(logits_K[1] - logits_K[0] > logit(self._threshold))

    def is_correct(
        self, image: int, variant: Variant | None = None, order: ClassMapping | None = None
    ) -> bool:
        """Return whether an image gets one of its labels. `order` moves some or all classes."""
        prediction = self.predict(image, variant)
        return any(
            prediction in (order or {}).get(label, self.get_outputs(label))
            for label in self.labels[image]
        )

    def mark_correct(
        self, variant: Variant | None = None, order: ClassMapping | None = None
    ) -> np.ndarray:
        """Return `is_correct` for all images."""
        return np.array([self.is_correct(i, variant, order) for i in range(len(self))], bool)

    def collect_logits(self, variant: Variant | None = None) -> Tensor:
        """Return the logits (N, K). There must be at least one image."""
        return torch.from_numpy(np.stack([self._classify(i, variant) for i in range(len(self))]))

    def classify_unlabelled(self) -> list[Tensor]:
        """Return the logits of the first few images that had no usable label."""
        logits = []
        for sample in self._unlabelled:
            if self.is_out_of_time:
                break
            try:
                x_CHW = preprocess_sample(self.model, sample)
                logits.append(torch.from_numpy(self._run_model(x_CHW)))
            except Exception as error:  # The run stores this error in the row of the image.
                self.failures[format_one_line(error)] += 1
        return logits

    def _add(self, sample: Sample, class_size: int, variants: list[Variant]) -> None:
        """Classify an image and append it, unless the model does not have its class."""
        if sample.label is None or not self.get_outputs(sample.label):
            self._unlabelled = [*self._unlabelled, sample][:UNLABELLED_IMAGES]
            return
        image, x_CHW = len(self), preprocess_sample(self.model, sample)
        self._logits[image, None] = self._run_model(x_CHW)
        self._images[image] = sample, x_CHW
        self.labels.append((sample.label, *sample.other_labels))
        self._class_sizes.append(class_size)
        for variant in variants:
            self._classify(image, variant)

    def _classify(self, image: int, variant: Variant | None) -> np.ndarray:
        """Return the logits of an image. New logits can be computed only for the latest step."""
        if variant is not None and (image, variant) not in self._logits:
            sample, x_CHW = self._images[image]
            logits_K = self._logits[image, None]
            try:
                if not torch.equal(changed_CHW := variant.apply(sample, x_CHW), x_CHW):
                    logits_K = self._run_model(changed_CHW)
            except Exception as error:  # A network that rejects such an input gains nothing by it.
                self.failures[format_one_line(error)] += 1
            self._logits[image, variant] = logits_K
        return self._logits[image, variant]

    def _run_model(self, x_CHW: Tensor) -> np.ndarray:
        """Return the finite float32 logits of one image, on the host."""
        with torch.no_grad():
            x_1CHW = x_CHW[None].to(self.model.device, self.model.dtype, copy=True)
            return self.model.logits(x_1CHW)[0].float().cpu().nan_to_num().numpy()
