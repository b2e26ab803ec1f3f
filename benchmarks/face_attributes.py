"""Audit and repair a classifier of one CelebA attribute, and compare the repair with DFR.

    python -m benchmarks.face_attributes celeba/ runs/faces

The folder has `img_align_celeba`, `list_attr_celeba.txt` and `identity_CelebA.txt`, and may lack
images. The people are divided into thirds, which train the last layer of a ResNet-18, are audited,
and judge the repairs. The audit gets all other attributes as columns. An interrupted run continues.
"""

import argparse
import csv
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
import timm
from sklearn.linear_model import LogisticRegressionCV
from sklearn.model_selection import GroupKFold

import pixel_quorum

from .birds_data import embed_images, save_with_head
from .refits import REFITS, Images, group_by_truth
from .worst_group import N_RESAMPLES, compute_log_odds, format_percent

MODEL = "resnet18"
MAX_IMAGES_PER_SPLIT = 2100
DFR_SETTINGS = [(0, penalty) for penalty in (1e-5, 1e-4, 3e-4, 1e-3, 3e-3, 1e-2)]
"""A wider range than for the birds, because nothing has been tuned on faces."""

Face = Mapping[str, str]


def split_faces(folder: Path, seed: int) -> dict[str, list[Face]]:
    """Return the path, the person and the attributes (0 or 1) of each split's images."""
    _, names, *rows = map(str.split, (folder / "list_attr_celeba.txt").read_text().splitlines())
    people = dict(map(str.split, (folder / "identity_CelebA.txt").read_text().splitlines()))
    paths = {path.name: str(path) for path in (folder.resolve() / "img_align_celeba").iterdir()}
    faces = [
        {"path": paths[file], "identity": people[file]}
        | {name: str(int(value == "1")) for name, value in zip(names, values, strict=True)}
        for file, *values in rows
        if file in paths
    ]
    shuffled = np.random.default_rng(seed).permutation(sorted({face["identity"] for face in faces}))
    thirds = zip(("train", "audit", "test"), map(set, np.array_split(shuffled, 3)), strict=True)
    return {
        split: [face for face in faces if face["identity"] in third][:MAX_IMAGES_PER_SPLIT]
        for split, third in thirds
    }


def read_column(faces: Sequence[Face], name: str) -> np.ndarray:
    """Return an attribute or the person of each image, as integers."""
    return np.array([int(face[name]) for face in faces])


def load_features(faces: Sequence[Face], file: Path) -> np.ndarray:
    """Return the released network's features, which are computed only once."""
    if not file.exists():
        network = timm.create_model(MODEL, pretrained=True).eval()
        np.save(file, embed_images(network, [Path(face["path"]) for face in faces]))
    return np.load(file)


def train_head(faces: Sequence[Face], features_ND: np.ndarray, target: str, file: Path) -> None:
    """Fit a logistic regression whose penalty suits unseen people, and save the whole model."""
    folds = list(GroupKFold(4).split(features_ND, groups=read_column(faces, "identity")))
    fit = LogisticRegressionCV(
        Cs=np.logspace(-3, 1, 5), cv=folds, scoring="accuracy", max_iter=2000
    )
    fit.fit(features_ND, read_column(faces, target))
    save_with_head(timm.create_model(MODEL, pretrained=True, num_classes=2), fit, file)


def audit_and_repair(
    faces: Sequence[Face], weights: Path, arguments: argparse.Namespace
) -> dict[str, str | Path]:
    """Return the weights that the user has after each repair. A refusal leaves the original."""
    table = arguments.out / "faces.csv"
    with table.open("w", newline="", encoding="utf8") as file:
        columns = [name for name in faces[0] if name != "identity" or arguments.identities]
        writer = csv.DictWriter(file, columns, extrasaction="ignore")
        writer.writeheader()
        writer.writerows(faces)
    settings = [f"model.weights={weights}", f"dataset.label={arguments.target}"]
    settings += ["evidence.enabled=false", *arguments.settings]
    result = pixel_quorum.audit(MODEL, table, out=arguments.out / "run", settings=settings)
    choices = {
        "repair of what the audit has found": {},
        "repair with the true groups": {"findings": [], "groups": [arguments.correlate]},
    }
    return {
        name: pixel_quorum.repair(result, settings=arguments.settings, **choice).report.weights
        or weights
        for name, choice in choices.items()
    }


def print_table(predictions: Mapping[str, np.ndarray], test: Images, person_N: np.ndarray) -> None:
    """Print the accuracies of each method. The 95% intervals resample the people."""
    people, index_N = np.unique(person_N, return_inverse=True)
    n = len(people)
    count_RN = np.random.default_rng(0).multinomial(n, [1 / n] * n, N_RESAMPLES)[:, index_N]
    count_RN[0] = 1  # The first resample is the sample itself.
    member_NG = np.eye(4)[group_by_truth(test)]
    hits = {name: count_RN * (class_N == test.label_N) for name, class_N in predictions.items()}
    rates = {name: hit_RN @ member_NG / (count_RN @ member_NG) for name, hit_RN in hits.items()}
    print(f"The test groups have {member_NG.sum(0).astype(int)} images of {n} people.")
    print("method | worst group | gain | lead over DFR | accuracy | each group")
    for name, rate_RG in rates.items():
        worst_R = rate_RG.min(1)
        leads = [worst_R - rates[other].min(1) for other in ("no repair", "DFR")]
        columns = (worst_R, *leads, hits[name].sum(1) / count_RN.sum(1))
        cells = [format_percent([x_R[0], *np.quantile(x_R, [0.025, 0.975])]) for x_R in columns]
        print(name, *cells, (100 * rate_RG[0]).round(1), sep=" | ")


def main() -> None:
    """Train, audit and repair the classifier, and print the results on the test images."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("celeba", type=Path)
    parser.add_argument("out", type=Path, help="Each choice of options needs its own directory.")
    parser.add_argument("--target", default="Arched_Eyebrows")
    parser.add_argument("--correlate", default="Heavy_Makeup")
    parser.add_argument("--identities", action="store_true", help="Tells the audit who is who.")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--settings", nargs="*", default=[], help="Such as cluster.threads=1.")
    arguments = parser.parse_args()
    arguments.out.mkdir(parents=True, exist_ok=True)
    faces = split_faces(arguments.celeba, arguments.seed)
    features = {name: load_features(faces[name], arguments.out / f"{name}.npy") for name in faces}
    weights = arguments.out / "model.safetensors"
    if not weights.exists():
        train_head(faces["train"], features["train"], arguments.target, weights)
    audited, test = (
        Images(
            features[split],
            read_column(faces[split], arguments.target),
            read_column(faces[split], arguments.correlate),
            compute_log_odds(weights, MODEL, features[split]),
        )
        for split in ("audit", "test")
    )
    files = {"no repair": weights, **audit_and_repair(faces["audit"], weights, arguments)}
    predictions = {
        name: compute_log_odds(file, MODEL, test.features_ND) > 0 for name, file in files.items()
    }
    dfr = REFITS["DFR"]._replace(settings=DFR_SETTINGS)
    predictions["DFR"] = dfr.tune_and_predict(audited, test)
    print_table(predictions, test, read_column(faces["test"], "identity"))


if __name__ == "__main__":
    main()
