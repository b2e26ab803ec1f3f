"""The figures of MoXI (CVPR 2024, arXiv:2401.03785), with the paper's 14 x 14 patches.

The paper quotes the accuracy with 4% of the patches visible and with 10% masked, so the searches
stop after 8 and 20 picks. Insertion uses the paper's exact search. Deletion uses the screened
search of `moxi_fast`, which the table `moxi_deletion_check` compares with the exact search.

For Fig. 4, an image whose prediction has not changed by then counts as 8 or 20 patches. ResNet-18
sees hidden patches in the mean colour. Grad-CAM++ is missing, as in the authors' code, and MoXI(-)
is left out on ViT-B/16 because of its cost. The paper's Shapley values take 78,400 forward passes
per image, so `moxi_shapley` has 49 patches, with exact and complete searches.

The Vision Transformers have timm's weights. The authors load `WinKawaks/vit-tiny-patch16-224` and
`facebook/deit-tiny-patch16-224`, and we have not checked that these equal ours. These tables resize
with timm's bicubic filter, whereas the authors' processor and the preset `moxi_fig3_vit_tiny` are
bilinear.

Fig. 6 is one point of the paper's curves, with ImageNet-C's corruptions of severity 5, and needs
the extra `corruptions`. The orders are found with tokens removed, so no method has seen them.

For Fig. 7, the paper trains a model for each number of classes, whereas we fit only a head.
`--data` must hold an image of every ImageNet class, and 50 images of each class of Imagenette. An
image is left out if either head misclassifies it. The head with 1,000 classes is the released head,
so it has no verdict. Attention rollout does not read the head, so its order is the same for all.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from operator import itemgetter

import torch

from benchmarks.reproduction.class_heads import IMAGENETTE_CLASSES, write_checkpoint
from benchmarks.reproduction.definitions import (
    DELETION_AUC,
    INSERTION_AUC,
    PLUGIN_OVERRIDES,
    Claim,
    ImageList,
    Line,
    Measure,
    PaperTable,
    Prediction,
    Row,
    Run,
    Source,
    is_correct,
)
from pixel_quorum.attribution.metrics.curves import find_flip
from pixel_quorum.inference.game import OBJECTIVES, Objective

PICKS: dict[Objective, int] = {"insertion": 8, "deletion": 20}
COARSE_PICKS: dict[Objective, int] = {"insertion": 2, "deletion": 5}
"""The same fractions of 7 x 7 patches."""
ACCURACY_MARGIN = 0.1
"""Two accuracies count as alike if they differ by less than this."""
PUBLISHED_ACCURACIES: dict[str, dict[Objective, float]] = {
    "MoXI": {"insertion": 0.90, "deletion": 0.16},
    "Grad-CAM": {"insertion": 0.02, "deletion": 0.79},
    "attention rollout": {"insertion": 0.04, "deletion": 0.79},
}
"""The paper's text gives these for ViT-T/16, and none for other models."""
CORRUPTIONS = ("fog", "gaussian_noise", "brightness", "motion_blur")
COMMON_OVERRIDES = (
    *("dataset=imagenet", "players=patch14", "target=label"),
    *PLUGIN_OVERRIDES,
    "metrics=[first_steps]",
    *(f"metrics.first_steps.{objective}={picks}" for objective, picks in PICKS.items()),
)


def _read_accuracy(row: Row) -> float | None:
    """Return whether the label is predicted after the picks, or None for a misclassified image."""
    return row["value"] if row["prediction"] == row["label"] else None


def _build_patch_count(objective: Objective, picks: int) -> Measure:
    """Describe the number of patches until the prediction changes, which is at most `picks`."""
    name = f"patches until {'right' if objective == 'insertion' else 'wrong'}, up to {picks}"
    return Measure(name, objective, lambda row: row["flip"] or picks, within=(1, picks), digits=1)


ACCURACIES: dict[Objective, Measure] = {
    objective: Measure(name, objective, _read_accuracy, is_proportion=True, digits=2)
    for objective, name in zip(
        OBJECTIVES, ("accuracy, 4% visible", "accuracy, 10% masked"), strict=True
    )
}
PATCH_COUNTS: dict[Objective, Measure] = {
    objective: _build_patch_count(objective, picks) for objective, picks in PICKS.items()
}


@dataclass(frozen=True, kw_only=True)
class Subject:
    """A model on which the figures are measured.

    Attributes:
        name: The name of its run directory.
        title: Its name in captions.
        model: The overrides that choose it.
        masking: The name of its masking.
        n: The planned number of images.
        baselines: The names of the presets to compare with, by their names in the paper.
        screened_deletion: The preset of the deletion search that `moxi_fast` would choose.
        deletion_overrides: The changes that `moxi_fast` makes to that preset for 196 patches.
    """

    name: str
    title: str
    model: tuple[str, ...]
    masking: str
    n: int
    baselines: dict[str, str]
    screened_deletion: str
    deletion_overrides: tuple[str, ...] = ()

    def build_run(self, methods: Sequence[str], *overrides: str) -> Run:
        """Describe a run of some methods on the images that the model classifies correctly."""
        choices = (*self.model, f"masking={self.masking}", f"methods=[{','.join(methods)}]")
        images = ImageList(self.model, is_correct)
        return Run(self.name, (*COMMON_OVERRIDES, *choices, *overrides), images, self.n)

    def build_moxi_sources(self) -> dict[Objective, Source]:
        """Return the rows of MoXI for each objective, which one run computes."""
        names: dict[Objective, str] = {
            "insertion": "moxi_insertion",
            "deletion": self.screened_deletion,
        }
        budgets = [_limit_picks(name, objective) for objective, name in names.items()]
        run = self.build_run([*names.values()], *budgets, *self.deletion_overrides)
        return {objective: self.select(run, name) for objective, name in names.items()}

    def build_baseline_sources(self) -> dict[str, Source]:
        """Return the rows of each baseline by its name in the paper, which one run computes."""
        run = self.build_run([*self.baselines.values()])
        return {label: self.select(run, name) for label, name in self.baselines.items()}

    def select(self, run: Run, method: str) -> Source:
        """Choose the rows of a method that are scored under the model's own masking."""
        return Source(run, method, {"curve_masking": self.masking})


def _limit_picks(method: str, objective: Objective) -> str:
    """Return the override that stops a search after the picks that the figures need."""
    return f"+methods.{method}.budget={PICKS[objective]}"


def _choose_vit(name: str) -> tuple[str, ...]:
    """Return the overrides for a ViT of timm. The screened deletion search needs timm's blocks."""
    # The authors' code resizes the images without cropping them.
    resizing = ("model.preprocessing.crop_pct=1.0", "model.preprocessing.crop_mode=squash")
    return ("model=timm", f"model.name={name}", *resizing)


VIT_TINY = Subject(
    name="moxi_vit_tiny",
    title="ViT-T/16",
    model=_choose_vit("vit_tiny_patch16_224.augreg_in21k_ft_in1k"),
    masking="token_drop",
    n=200,
    baselines={
        "MoXI(-)": "moxi_minus",
        "Grad-CAM": "gradcam_moxi",
        "attention rollout": "rollout_moxi",
    },
    screened_deletion="moxi_screened_deletion_vit",
)
VIT_BASE = replace(
    VIT_TINY,
    name="moxi_vit_base",
    title="ViT-B/16",
    model=_choose_vit("vit_base_patch16_224.augreg2_in21k_ft_in1k"),
    n=50,
    baselines={"Grad-CAM": "gradcam_moxi", "attention rollout": "rollout_moxi"},
)
DEIT_TINY = replace(
    VIT_TINY,
    name="moxi_deit_tiny",
    title="DeiT-T/16",
    model=_choose_vit("deit_tiny_patch16_224.fb_in1k"),
    n=20,
)
RESNET18 = Subject(
    name="moxi_resnet18",
    title="ResNet-18",
    model=("model=resnet18",),
    masking="zero",
    n=200,
    baselines={"MoXI(-)": "moxi_minus", "Grad-CAM": "gradcam"},
    screened_deletion="moxi_screened_deletion",
    deletion_overrides=(
        "methods.moxi_screened_deletion.search.probe.first=3",
        "+methods.moxi_screened_deletion.search.probe.refresh=12",
    ),
)


def build_fig3_table(subject: Subject) -> PaperTable:
    """Describe the accuracies of Fig. 3 and the numbers of patches of Fig. 4."""
    moxi = subject.build_moxi_sources()
    published = PUBLISHED_ACCURACIES if subject is VIT_TINY else {}
    lines = []
    for objective in OBJECTIVES:
        claim = None
        if published:
            level = published["MoXI"][objective]
            claim = Claim(f"{level:.2f}", level - ACCURACY_MARGIN, level + ACCURACY_MARGIN)
        lines.append(Line("MoXI", ACCURACIES[objective], moxi[objective], None, claim, "moxi"))
        for label, source in subject.build_baseline_sources().items():
            is_lower = objective == "insertion"
            text = "lower" if is_lower else "higher"
            if label in published:
                text += f" ({published[label][objective]:.2f})"
            claim = Claim(text, high=0) if is_lower else Claim(text, low=0)
            lines.append(Line(label, ACCURACIES[objective], source, moxi[objective], claim))
    lines += [
        Line(label, PATCH_COUNTS[objective], source, moxi[objective], Claim("higher", low=0))
        for objective in OBJECTIVES
        for label, source in subject.build_baseline_sources().items()
    ]
    return PaperTable(f"MoXI, Figs. 3 and 4: {subject.title}, with MoXI as the reference", lines)


def _read_accuracy_at(objective: Objective, picks: int) -> Measure:
    """Describe the accuracy of Fig. 3 at one step of a whole curve."""
    return replace(ACCURACIES[objective], read=lambda row: row["top1"][picks])


def _build_coarse_measures(objective: Objective) -> tuple[Measure, Measure]:
    """Describe the accuracy of Fig. 3 and the count of Fig. 4, for whole curves of 49 patches."""
    picks, is_insertion = COARSE_PICKS[objective], objective == "insertion"

    def count_patches(row: Row) -> int:
        """Return the first step at which the prediction has changed, or else the last step."""
        top1_G = torch.tensor([not is_insertion, *row["top1"][1:]], dtype=torch.bool)
        return find_flip(top1_G, objective) or len(top1_G) - 1

    name = f"patches until {'right' if is_insertion else 'wrong'}"
    return (
        _read_accuracy_at(objective, picks),
        Measure(name, objective, count_patches, within=(1, 49), digits=1),
    )


def build_shapley_table(n: int) -> PaperTable:
    """Describe the Shapley baseline of Figs. 3 and 4, against MoXI's exact searches.

    It departs from the paper with 7 x 7 patches, which need a quarter of the forward passes.
    """
    overrides = (
        *("dataset=imagenet", "players=patch7", "target=label", f"masking={VIT_TINY.masking}"),
        *VIT_TINY.model,
        *("methods=[moxi_insertion,moxi_deletion,shapley_moxi]", "metrics=[regions]"),
    )
    run = Run("moxi_shapley", overrides, ImageList(VIT_TINY.model, is_correct), n)
    lower, higher = Claim("lower", high=0), Claim("higher", low=0)
    lines = []
    for objective, auc in zip(OBJECTIVES, (INSERTION_AUC, DELETION_AUC), strict=True):
        sources = Source(run, "shapley_moxi"), Source(run, f"moxi_{objective}")
        accuracy, patch_count = _build_coarse_measures(objective)
        lines += [
            Line("Shapley", accuracy, *sources, lower if objective == "insertion" else higher),
            Line("Shapley", patch_count, *sources, higher),
            Line("Shapley", auc, *sources),
        ]
    title = "MoXI, Figs. 3 and 4: ViT-T/16 with 49 patches, with MoXI as the reference"
    return PaperTable(title, lines)


def build_deletion_check(n: int) -> PaperTable:
    """Describe the comparison of the screened deletion search with the paper's exact search.

    The runs have `n` images for each model, and share their directories with those of Fig. 3.
    """
    lines = []
    for subject in (VIT_TINY, RESNET18):
        exact_run = subject.build_run(["moxi_deletion"], _limit_picks("moxi_deletion", "deletion"))
        exact = subject.select(replace(exact_run, n=n), "moxi_deletion")
        screened = subject.build_moxi_sources()["deletion"]
        screened = replace(screened, run=replace(screened.run, n=n))
        lines += [
            Line(
                f"screened, {subject.title}",
                measure["deletion"],
                screened,
                exact,
                part=subject.name,
            )
            for measure in (ACCURACIES, PATCH_COUNTS)
        ]
    return PaperTable("MoXI's deletion, with the exact search as the reference", lines)


def build_curves_table(n: int) -> PaperTable:
    """Describe the whole curves of Fig. 3, which `aggregate` and `figures` draw from the runs.

    Both of MoXI's searches are those of `moxi_fast`, because an exact order takes 19,306 passes.
    """
    claims = {"insertion": Claim("lower", high=0), "deletion": Claim("higher", low=0)}
    lines = []
    for subject in (VIT_TINY, DEIT_TINY):
        run = subject.build_run(["moxi_fast", *subject.baselines.values()])
        overrides = [override for override in run.overrides if not override.startswith("metrics")]
        run = replace(run, name=f"{run.name}_curves", overrides=(*overrides, "metrics=[moxi]"), n=n)
        moxi = Source(run, "moxi_fast")
        for objective, picks in PICKS.items():
            area = Measure(f"mean accuracy, {objective}", objective, itemgetter("value"), digits=2)
            for measure in (area, _read_accuracy_at(objective, picks)):
                lines.append(Line(f"{subject.title}: MoXI", measure, moxi, part=subject.name))
                lines += [
                    Line(label, measure, Source(run, name), moxi, claims[objective], subject.name)
                    for label, name in subject.baselines.items()
                ]
    return PaperTable("MoXI, Fig. 3: the whole curves, with MoXI as the reference", lines)


def build_fig6_table(n: int) -> PaperTable:
    """Describe Fig. 6, in which patches are corrupted in the deletion orders of Fig. 3."""
    search = VIT_TINY.screened_deletion
    run = VIT_TINY.build_run(
        [search, *VIT_TINY.baselines.values()],
        _limit_picks(search, "deletion"),
        f"curve_maskings=[{','.join(CORRUPTIONS)}]",
        "metrics.first_steps.insertion=1",  # The figure has no insertion curve.
    )
    run = replace(run, name="moxi_fig6", n=n)
    lines = []
    for kind in CORRUPTIONS:
        measure = replace(ACCURACIES["deletion"], name=f"accuracy, 10% with {kind}")
        where = {"curve_masking": f"corruption(kind={kind})"}
        moxi = Source(run, search, where)
        lines.append(Line("MoXI", measure, moxi, part="moxi"))
        lines += [
            Line(label, measure, Source(run, name, where), moxi, Claim("higher", low=0))
            for label, name in VIT_TINY.baselines.items()
        ]
    return PaperTable("MoXI, Fig. 6: ViT-T/16, with MoXI as the reference", lines)


def _is_correct_in_imagenette(prediction: Prediction) -> bool:
    """Return whether the model predicts an image's label, which is a class of Imagenette."""
    return is_correct(prediction) and prediction.top_class in IMAGENETTE_CLASSES


def build_fig7_table() -> PaperTable:
    """Describe Fig. 7: the same images and backbone under heads with more and more classes.

    The released head has no claim, because it was trained differently.
    """
    released = replace(
        VIT_TINY.build_run(
            ["moxi_insertion", "rollout_moxi"],
            _limit_picks("moxi_insertion", "insertion"),
            "metrics.first_steps.deletion=1",  # The figure has no deletion curve.
        ),
        name="moxi_fig7_1000",
        images=ImageList(VIT_TINY.model, _is_correct_in_imagenette),
    )
    runs = {
        n_classes: replace(
            released,
            name=f"moxi_fig7_{n_classes}",
            overrides=(
                *released.overrides,
                "model.weights=${out}.safetensors",
                "model.preprocessing=release",
            ),
            prepare=partial(write_checkpoint, n_classes, VIT_TINY.model),
        )
        for n_classes in (10, 20, 100)
    }
    claims = {
        "moxi_insertion": Claim("hardly lower", -ACCURACY_MARGIN, ACCURACY_MARGIN),
        "rollout_moxi": Claim("lower", high=0),
    }
    lines = []
    for label, method in (("MoXI", "moxi_insertion"), ("attention rollout", "rollout_moxi")):
        for n_classes, run in (runs | {1000: released}).items():
            reference = None if n_classes == 10 else Source(runs[10], method)
            claim = claims[method] if n_classes in (20, 100) else None
            source = Source(run, method)
            part = str(n_classes)
            name = f"{label}, {n_classes:,} classes"
            lines.append(Line(name, ACCURACIES["insertion"], source, reference, claim, part))
    return PaperTable("MoXI, Fig. 7: ViT-T/16, with 10 classes as the reference", lines)


TABLES = {
    "moxi_fig3_vit_tiny": build_fig3_table(VIT_TINY),
    "moxi_fig3_deit_tiny": build_fig3_table(DEIT_TINY),
    "moxi_fig3_vit_base": build_fig3_table(VIT_BASE),
    "moxi_fig3_resnet18": build_fig3_table(RESNET18),
    "moxi_shapley": build_shapley_table(n=20),
    "moxi_deletion_check": build_deletion_check(n=20),
    "moxi_curves": build_curves_table(n=20),
    "moxi_fig6": build_fig6_table(n=40),
    "moxi_fig7": build_fig7_table(),
}
