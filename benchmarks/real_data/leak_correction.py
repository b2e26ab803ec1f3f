"""Split images at random, and count how often the accuracy without the leak holds the truth.

    python -m benchmarks.real_data.leak_correction clones/ work/

Each repetition draws subjects, splits their images without regard to them, and fits a last layer.
The truth is that layer's accuracy on all images of the other subjects. The subjects are known.

The layer is trained on 30%, 50% or 70% of the images. The lesions are a fifth of HAM10000 each
time. The signs are half of the tracks of 12 classes, with one to five frames each. For the signs,
the mean absolute error is 6.6 points with the correction, 5.4 for the clean images, and 9.6 for all
images.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from pixel_quorum.analysis.statistics.units import Units, group_images, number_values
from pixel_quorum.audits.similarity.leaks import LeakSearch
from pixel_quorum.audits.verdict.accuracy import LabelledImages
from pixel_quorum.audits.verdict.leaks import assess_leaks, correct_accuracy

from .audits import build_parser
from .last_layers import FeatureStore, fit_last_layer, flatten, locate, read_lesions, read_track
from .sets import Classes, read_folders

N_SIGN_CLASSES = 12
MAX_FRAMES = 5
TRAINING_SHARES = (0.3, 0.5, 0.7)


class Images(NamedTuple):
    """The features, the labels and the subjects of a data set's images."""

    features_ND: np.ndarray
    label_N: np.ndarray
    subject_N: np.ndarray

    @classmethod
    def read(cls, store: FeatureStore, classes: Classes, subjects: Mapping[Path, str]) -> Images:
        """Compute the features of the files that have a subject."""
        kept = {
            name: [file for file in files if file in subjects] for name, files in classes.items()
        }
        files, label_N = flatten(kept)
        return cls(store.read(files), label_N, number_values(subjects[file] for file in files))


def read_lesion_images(store: FeatureStore, sources: Path) -> Images:
    """Take all images of all lesions."""
    classes, lesions = read_lesions(locate(sources, "lesions"))
    return Images.read(store, classes, lesions)


def read_sign_images(store: FeatureStore, sources: Path) -> Images:
    """Take a few frames of each track of the largest classes. With all 30, none stays clean."""
    classes = read_folders(locate(sources, "signs") / "Final_Training" / "Images")
    classes = dict(sorted(classes.items(), key=lambda entry: -len(entry[1]))[:N_SIGN_CLASSES])
    tracks = group_images({file: read_track(file) for files in classes.values() for file in files})
    rng = np.random.default_rng(0)
    frames = [file for track in tracks for file in track[: rng.integers(1, MAX_FRAMES + 1)]]
    return Images.read(store, classes, {file: read_track(file) for file in frames})


def simulate_split(images: Images, used_share: float, seed: int) -> dict[str, float]:
    """Return whether half of one audit's images are clean, and how near each estimate comes."""
    features_ND, label_N, subject_N = images
    rng = np.random.default_rng(seed)
    is_used_N = (rng.random(subject_N.max() + 1) < used_share)[subject_N]
    share = TRAINING_SHARES[seed % len(TRAINING_SHARES)]
    is_trained_N = is_used_N & (rng.random(len(label_N)) < share)
    prediction_N = fit_last_layer(features_ND[is_trained_N], label_N[is_trained_N]).predict(
        features_ND
    )
    truth = np.mean((prediction_N == label_N)[~is_used_N])

    index_n = np.flatnonzero(is_used_N & ~is_trained_N)
    names = [("images", str(index)) for index in index_n]
    subjects = group_images(dict(zip(names, subject_N[index_n].tolist(), strict=True)))
    trained = set(subject_N[is_trained_N].tolist())
    shared = [group for group in subjects if subject_N[int(group[0][1])] in trained]
    columns = dict(zip(("shard", "key"), zip(*names, strict=True), strict=True))
    rows = pa.table(columns | {"label": label_N[index_n], "prediction": prediction_N[index_n]})
    labelled = LabelledImages.select(rows, Units((), subjects), 0.95)
    search = LeakSearch(n_training=int(is_trained_N.sum()), copies=(), shared_subjects=shared)
    leaks = assess_leaks(search, names, labelled)
    intervals = {
        "all": labelled.estimate_rate(~labelled.is_wrong_n),
        "clean": leaks.accuracy_without,
        "corrected": correct_accuracy(labelled, leaks),
    }
    covers = {name: bool(x.low <= truth <= x.high) for name, x in intervals.items() if x}
    corrected = intervals["corrected"]
    width = {"width": corrected.high - corrected.low} if corrected else {}
    errors = {f"{name}_error": abs(x.value - truth) for name, x in intervals.items() if x}
    return {"is_half_clean": leaks.share <= 0.5} | covers | errors | width


def summarise(outcomes: Sequence[Mapping[str, float]]) -> Iterator[str]:
    """Yield the cells of a data set's row."""
    half_clean = [outcome for outcome in outcomes if outcome["is_half_clean"]]
    yield f"{sum('corrected' in outcome for outcome in half_clean)} of {len(half_clean)}"
    for name in ("corrected", "clean", "all"):
        given = [outcome[name] for outcome in outcomes if name in outcome]
        errors = [outcome[f"{name}_error"] for outcome in outcomes if name in outcome]
        yield f"{sum(given)} of {len(given)}, mean error {100 * np.mean(errors):.1f}"
    yield f"{100 * np.median([outcome['width'] for outcome in outcomes if 'width' in outcome]):.0f}"


def main() -> None:
    """Print a row for the lesions and for the signs."""
    parser = build_parser(__doc__)
    parser.add_argument("--splits", type=int, default=42)
    options = parser.parse_args()
    store = FeatureStore(options.work)
    print("| data | given, if half are clean | corrected | clean images | all images | width |")
    print("|---|---|---|---|---|---|")
    for name, read, used_share in (
        ("lesions", read_lesion_images, 0.2),
        ("signs", read_sign_images, 0.5),
    ):
        images = read(store, options.sources)
        outcomes = [simulate_split(images, used_share, seed) for seed in range(options.splits)]
        print(f"| {name} | {' | '.join(summarise(outcomes))} |", flush=True)


if __name__ == "__main__":
    main()
