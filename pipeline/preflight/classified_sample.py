"""A sample from all classes that grows on demand, with the model's predictions for it."""

from collections import Counter
from contextlib import suppress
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
from .sampling import survey_classes

MAX_PASSES = 1024
"""The search for a better set-up ends after this many passes, however long they take."""
MAX_DRAWN_IMAGES = 2000
MAX_FAILED_IMAGES = 64
UNLABELLED_IMAGES = 8
LACKS_ATTRIBUTE = -1
"""The label of an image whose dataset says no of its one attribute."""


class ClassifiedSample:
    """The N labelled images that have been classified so far.

    Only the images of the latest step are kept in memory. The model and the dataset are those of
    `match_dataset`.

    Attributes:
        classes: The configured match between the dataset's classes and the model's outputs.
        labels: The labels of each image, in the dataset's numbering.
        failures: The errors of the images that were skipped.
        size_by_label: The number of images of each of the data's own labels, in the indexed shards.
    """

    def __init__(self, model: Model, data: Shards, threshold: float | None = None):
        self.model = model
        self._threshold = threshold
        self.classes = match_classes(data, model)
        self.data = data
        self.labels: list[tuple[int, ...]] = []
        self.failures: Counter[str] = Counter()
        self._class_sizes: list[int] = []
        self._images: dict[int, tuple[Sample, Tensor]] = {}
        self._logits: dict[tuple[int, Variant | None], np.ndarray] = {}
        self._unlabelled: list[Sample] = []
        n_classes = len(self.classes.model_indices or self.classes.names) or model.n_classes
        self.size_by_label, drawn = survey_classes(data, n_classes)
        self._drawn = islice(drawn, MAX_DRAWN_IMAGES)

    def __len__(self) -> int:
        return len(self.labels)

    @property
    def is_out_of_passes(self) -> bool:
        """Whether the budget is spent."""
        return len(self._logits) >= MAX_PASSES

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
            if len(self._images) == n_images or is_futile or self.is_out_of_passes:
                break
        return bool(self._images)

    def get_outputs(self, label: int) -> tuple[int, ...]:
        """Return the outputs of the model that stand for a label under the present settings."""
        return self.classes.get_outputs(label)

    def predict(self, image: int, variant: Variant | None = None) -> int:
        """Return an image's top output, or for two classes the one that the threshold chooses."""
        logits_K = self._classify(image, variant)
        if self._threshold is None or len(logits_K) != 2 or self.model.output == "sigmoid":
            return int(logits_K.argmax())
        return int(logits_K[1] - logits_K[0] > logit(self._threshold))

    def is_correct(
        self, image: int, variant: Variant | None = None, order: ClassMapping | None = None
    ) -> bool:
        """Return whether an image gets one of its labels. `order` moves some or all classes.

        For a multi-label model, the top output counts too, because a model such as SigLIP gives
        low probabilities to all classes. A class that `order` moves must be the top output, because
        some outputs are high on every image.
        """
        if self.model.output == "sigmoid":
            keeps_outputs = all(
                (order or {}).get(label, self.get_outputs(label)) == self.get_outputs(label)
                for label in self.labels[image]
            )
            if keeps_outputs and self._agrees_by_threshold(image, variant):
                return True
            if self.classes.attribute is not None:
                return False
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

    def count_predicted_labels(self) -> int:
        """Count the correct images as a run does, for which a sigmoid's threshold alone decides."""
        if self.model.output != "sigmoid":
            return int(self.mark_correct().sum())
        return sum(self._agrees_by_threshold(image, None) for image in range(len(self)))

    def rank_labels(self) -> np.ndarray:
        """Return for each image how many other outputs are at least as high as its label's."""
        ranks = []
        for image, label in enumerate(self.label_N.tolist()):
            logits_K = self._classify(image, None)
            own = [logits_K[output] for output in self.get_outputs(label) if output < len(logits_K)]
            ranks.append((logits_K >= max(own, default=-np.inf)).sum() - 1)
        return np.array(ranks)

    def measure_lead(self, image: int, variant: Variant | None = None) -> float:
        """Return by how much the logit of an image's label exceeds that of every other class."""
        logits_K = self._classify(image, variant)
        is_own_K = np.isin(np.arange(len(logits_K)), self.get_outputs(self.labels[image][0]))
        own, other = (logits_K[x_K].max(initial=logits_K.min()) for x_K in (is_own_K, ~is_own_K))
        return float(own - other)

    def collect_logits(self, variant: Variant | None = None) -> Tensor:
        """Return the logits (N, K). There must be at least one image."""
        return torch.from_numpy(np.stack([self._classify(i, variant) for i in range(len(self))]))

    def list_inputs(self) -> list[Tensor]:
        """Return the inputs of a few images of the latest step, or else of unlabelled images."""
        inputs = [x_CHW for _, x_CHW in islice(self._images.values(), UNLABELLED_IMAGES)]
        for sample in self._unlabelled[: UNLABELLED_IMAGES - len(inputs)]:
            with suppress(ValueError):  # The run stores this error in the row of the image.
                inputs.append(preprocess_sample(self.model, sample))
        return inputs

    def _add(self, sample: Sample, class_size: int, variants: list[Variant]) -> None:
        """Classify an image and append it, unless the model does not have its class."""
        if self.classes.attribute is not None and sample.absent_label is not None:
            labels = (LACKS_ATTRIBUTE,)
        elif sample.label is not None and self.get_outputs(sample.label):
            labels = (sample.label, *sample.other_labels)
        else:
            self._unlabelled = [*self._unlabelled, sample][:UNLABELLED_IMAGES]
            return
        image, x_CHW = len(self), preprocess_sample(self.model, sample)
        self._logits[image, None] = self._run_model(x_CHW)
        self._images[image] = sample, x_CHW
        self.labels.append(labels)
        self._class_sizes.append(class_size)
        for variant in variants:
            self._classify(image, variant)

    def _agrees_by_threshold(self, image: int, variant: Variant | None) -> bool:
        """Return whether a label's sigmoid is above the threshold, or an absent attribute's not."""
        is_predicted_K = self._classify(image, variant) > logit(self._threshold or 0.5)
        if self.labels[image][0] == LACKS_ATTRIBUTE:
            return not is_predicted_K[self.classes.attribute]
        outputs = [output for label in self.labels[image] for output in self.get_outputs(label)]
        return any(is_predicted_K[output] for output in outputs if output < len(is_predicted_K))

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
