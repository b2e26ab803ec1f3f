"""One image: masks of every variant and trial, what they and the controls do, as rows; and how
settings describe that work."""

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor

from pipeline.components import compute_fingerprint, describe_component
from pipeline.components.limits import MASK_CONTROLS
from pipeline.data import Sample, SampleRef
from pipeline.engine import Engine, ObjectRows, Request, Task
from pipeline.errors import UsageError
from pipeline.game import create_sample_rng
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import count_gradient_tokens
from pipeline.masking.blur import Blur
from pipeline.methods.subset import Subset
from pipeline.methods.undesirable import OptimisedMasks, Undesirable
from pipeline.models import Model
from pipeline.models.layers import make_example_image
from pipeline.players import View
from pipeline.players.patch_grid import PatchGrid
from pipeline.scores.target import Target
from pipeline.searches.greedy import Greedy
from pipeline.storage import RowKind
from pipeline.studies.work import (
    KnownRows,
    RequestedRows,
    Row,
    Work,
    build_methods,
    load_configured_model,
    open_dataset_for_model,
    resolve_target_setting,
)
from pipeline.undesirable.controls import (
    CELL_MASK_CONTROLS,
    DRAWS_PER_CONTROL,
    SAME_AREA_CONTROLS,
    build_control_mask,
    compute_residual,
    measure_mask,
    scale_to_area,
)
from pipeline.undesirable.programs import (
    MaskedImage,
    MaskedLogits,
    MaskRequest,
    MeanSaliency,
    OptimiseMasks,
)
from pipeline.undesirable.rows import MASKS


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> Work:
    """Raises UsageError for whatever does not fit together."""
    model = model or load_configured_model(settings, device)
    data, classes, shared = open_dataset_for_model(settings, model)
    variants = build_methods(settings)
    for name, variant in variants.items():
        if not hasattr(variant, "shared_settings"):
            raise UsageError(
                f"methods: {name} optimises no mask; use undesirable_base, f_tc, f_ntc"
            )
    return MasksWork(
        data=data,
        model=model,
        variants=variants,
        trials=settings["trials"],
        controls=settings["controls"],
        greedy_grid=settings["greedy_grid"],
        fingerprints=compute_mask_fingerprints(shared, settings, variants),
        target=resolve_target_setting(settings, classes.names),
        classes=classes,
    )


def compute_mask_fingerprints(
    shared: Mapping[str, Any],
    settings: Mapping[str, Any],
    variants: Mapping[str, Any],
    content: Callable[[Any], Any] = describe_component,
) -> dict[str, str]:
    """Of rows, by variant; `content`: what a component is."""
    controls = {"controls": sorted(settings["controls"]), "greedy_grid": settings["greedy_grid"]}
    common = {**shared, **controls}
    return {
        name: compute_fingerprint(common | {"method": content(v)}) for name, v in variants.items()
    }


USUAL_AREA = 0.02
"""Mean blur of a mask, for estimates of work."""


@dataclass(frozen=True, kw_only=True)
class MasksWork(Work):
    """Variants, trials of each, and the controls that they are held against; parts are trials.

    `greedy_grid`: patches a side that the `greedy` control hides.
    """

    kind: ClassVar[RowKind] = MASKS
    variants: Mapping[str, Undesirable]
    trials: int = 1
    controls: Sequence[str] = MASK_CONTROLS
    greedy_grid: int = 14

    def __post_init__(self):
        if self.trials < 1:
            raise UsageError(f"trials={self.trials}: give at least 1")
        if unknown := set(self.controls) - set(MASK_CONTROLS):
            raise UsageError(
                f"controls: unknown {sorted(unknown)}; known are {list(MASK_CONTROLS)}"
            )

    @property
    def expected_rows(self) -> list[tuple[str, int]]:
        return [(name, trial) for name in self.variants for trial in range(self.trials)]

    def check_settings(self) -> None:
        """Precision, patches, classes; a step on a made-up image."""
        if self.model.output != "softmax":
            raise UsageError(
                f"model.output={self.model.output}: undesirable pixels are those of a softmax"
            )
        if self.model.dtype != torch.float32:
            raise UsageError("engine.precision: masks are optimised in fp32; use fp32 or tf32")
        if "greedy" in self.controls:
            try:
                PatchGrid(grid=self.greedy_grid).cut(*self.model.input_hw)
            except UsageError as error:
                raise UsageError(str(error).replace("players.grid", "greedy_grid")) from None
        smallest = min(self.model.input_hw)
        for variant in self.variants.values():
            varied = variant.noise > 0 or variant.start != "ones"
            if self.trials > 1 and not varied:
                raise UsageError(
                    f"trials={self.trials}: without noise, trials from M = 1 are the same; "
                    "give methods.<name>.noise or methods.<name>.start=uniform"
                )
            if variant.cells < 2:
                raise UsageError(f"cells={variant.cells}: give at least 2")
            if variant.kernel // 2 >= smallest:
                raise UsageError(f"kernel={variant.kernel}: the input has {smallest} pixels only")
        if isinstance(self.target, int) and self.target >= self.model.n_classes:
            last = self.model.n_classes - 1
            raise UsageError(f"target={self.target}: the model has classes 0 to {last}")
        name, variant = next(iter(self.variants.items()))
        tried = replace(
            self,
            variants={name: replace(variant, steps=1)},
            fingerprints={name: ""},
            target="prediction",
            trials=1,
            controls=(),
        )
        made_up = Sample(shard="", key="", encoded=b"", label=None)
        image_CHW = make_example_image(self.model.preprocessing["input_size"])[0]
        task = tried.compute_rows((made_up, image_CHW), tried.expected_rows, {})
        ((row,),) = Engine(self.model).run([task], in_flight=1)
        if row["status"] == "failed":
            raise UsageError(f"methods: no mask can be made: {row['error']}")

    def estimate_forwards(self, wanted: RequestedRows, known: Container[Any]) -> int:
        """Optimisation, masked looks, and the greedy control for masks of the usual area."""
        looks = 1 + len(self._drawn)
        greedy = build_greedy_control(budget=round(USUAL_AREA * self.greedy_grid**2))
        total = greedy.most_forwards(self.greedy_grid**2) if "greedy" in self.controls else 0
        return total + 1 + sum(self.variants[name].most_forwards(0) + looks for name, _ in wanted)

    def measure_smallest_request(self) -> tuple[int, int]:
        """All masks of an image are asked for at once."""
        return len(self.expected_rows), count_gradient_tokens(self.model)

    def build_row(self, shard: str, key: str, name: str, part: int) -> Row:
        return {
            "dataset": self.data.name,
            "shard": shard,
            "key": key,
            "model": self.model.name,
            "method": name,
            "trial": part,
            "fingerprint": self.fingerprints[name],
        }

    def prepare_image(
        self, ref: SampleRef, wanted: RequestedRows, known: KnownRows
    ) -> tuple[Sample, Tensor]:
        return self.load_image(ref)

    def compute_rows(
        self, ready: tuple[Sample, Tensor], wanted: RequestedRows, known: KnownRows
    ) -> Task:
        """Predict, optimise, look at the masks and their controls."""
        sample, image_CHW = ready
        said: Row = {"label": sample.label, "content": sample.content}
        try:
            look = MaskedLogits(next(iter(self.variants.values())).shared_settings)
            whole_cc = torch.ones(look.variant.cells, look.variant.cells)
            (plain_K,), *_ = yield Request(look, ObjectRows([MaskedImage(image_CHW, whole_cc)]))
            if len(plain_K) < 2:
                raise ValueError("the model has one class: there are no others to be undesirable")
            said["prediction"] = int(plain_K.argmax())
            sample = replace(sample, label=sample.resolve_label(said["prediction"]))
            said["label"] = sample.label
            asked = self.get_requested_class(sample)
            said["target"] = self.select_target(asked, said["prediction"], len(plain_K))
        except Exception as error:
            return self.build_failed_rows(sample.shard, sample.key, wanted, error, **said)
        rows: list[Row] = []
        for how, members in self._batches(wanted).items():
            try:
                rows += yield from self._rows(sample, image_CHW, said["target"], how, members)
            except Exception as error:
                rows += self.build_failed_rows(sample.shard, sample.key, members, error)
        return [row | said for row in rows]

    @property
    def _drawn(self) -> list[str]:
        """Controls that are masks, each as often as it is drawn."""
        names = [
            name for name in MASK_CONTROLS if name in self.controls and name in CELL_MASK_CONTROLS
        ]
        return [name for name in names for _ in range(DRAWS_PER_CONTROL.get(name, 1))]

    def _batches(self, wanted: RequestedRows) -> dict[Undesirable, RequestedRows]:
        """What can be optimised together."""
        found: dict[Undesirable, list[tuple[str, int]]] = {}
        for name, trial in wanted:
            found.setdefault(self.variants[name].shared_settings, []).append((name, trial))
        return dict(found)

    def _rows(
        self,
        sample: Sample,
        image_CHW: Tensor,
        target: int,
        how: Undesirable,
        wanted: RequestedRows,
    ) -> EngineCoroutine[list[Row]]:
        wishes = []
        for name, trial in wanted:
            variant = self.variants[name]
            # start and noise belong to sample and trial, whichever variant and worker
            seed = int(create_sample_rng(variant.seed, sample.key, trial).integers(2**62))
            wishes.append(MaskRequest(image_CHW, target, variant, seed))
        masks, seconds, *_ = yield Request(OptimiseMasks(how), ObjectRows(wishes))
        facts = [
            measure_mask(found, how, sample.label, target, self.model.input_hw) for found in masks
        ]
        areas = [fact["area"] for fact in facts]
        reached = yield from self._reached(image_CHW, target, how, wishes, masks, areas)
        patches = {}
        if "greedy" in self.controls:
            finite = [area for area in areas if np.isfinite(area)]
            patches = yield from self._greedy(sample, image_CHW, target, how, finite)
        rows = []
        for i, (name, trial) in enumerate(wanted):
            if not bool(masks[i].final_loss_B.isfinite()):
                reason = "the loss is not finite: the model's output or gradient is not, here"
                rows += self.build_failed_rows(sample.shard, sample.key, [(name, trial)], reason)
                continue
            greedy = patches.get(facts[i]["area"], {})
            row = (
                self.build_row(sample.shard, sample.key, name, trial)
                | facts[i]
                | reached[i]
                | greedy
            )
            spent = {"seconds": seconds / len(wanted), "evaluations": how.most_forwards(0)}
            rows.append(row | spent | {"status": "ok"})
        return rows

    def _reached(
        self,
        image_CHW: Tensor,
        target: int,
        how: Undesirable,
        wishes: list[MaskRequest],
        masks: list[OptimisedMasks],
        areas: list[float],
    ) -> EngineCoroutine[list[Row]]:
        """What the best iterate and the controls that are masks leave of the residual."""
        saliency_cc = torch.zeros(how.cells, how.cells)
        if "inverse_saliency" in self.controls:
            program = MeanSaliency(how)
            (saliency_cc,), *_ = yield Request(program, ObjectRows([(image_CHW, target)]))
        height, width = self.model.input_hw
        shares_cc = how.sum_per_cell(torch.full((1, height, width), 1 / (height * width)))[0]
        looks = []
        for wish, found, area in zip(wishes, masks, areas, strict=True):
            mask_cc = found.mask_Bcc[0]
            # a control's draws do not depend on which others are asked for
            rngs = {
                name: np.random.default_rng([wish.seed, i]) for i, name in enumerate(MASK_CONTROLS)
            }
            others = []
            for name in self._drawn:
                other_cc = build_control_mask(name, mask_cc, saliency_cc, rngs[name])
                same = name in SAME_AREA_CONTROLS and np.isfinite(area)
                others.append(scale_to_area(other_cc, area, shares_cc) if same else other_cc)
            looks += [
                MaskedImage(image_CHW, seen_cc) for seen_cc in (found.best_mask_Bcc[0], *others)
            ]
        logits, *_ = yield Request(MaskedLogits(how), ObjectRows(looks))
        residuals = iter([compute_residual(logits_K, target) for logits_K in logits])
        reached = []
        for _ in wishes:
            left: dict[str, list[float]] = {}
            for name in ("best", *self._drawn):
                left.setdefault(f"residual_{name}", []).append(next(residuals))
            row = {column: float(np.mean(values)) for column, values in left.items()}
            reached.append(row | {"probability_best": 1 - row["residual_best"]})
        return reached

    def _greedy(
        self, sample: Sample, image_CHW: Tensor, target: int, how: Undesirable, areas: list[float]
    ) -> EngineCoroutine[dict[float, Row]]:
        """For each area: what is left when about as much is hidden patch by patch."""
        regions_HW = PatchGrid(grid=self.greedy_grid).cut(*self.model.input_hw)
        view = View(image_CHW, self.model.preprocessing, sample)
        session = ImageSession(self.model, view, regions_HW, sample.key)
        budgets = {area: round(area * self.greedy_grid**2) for area in areas}
        blur = Blur(sigma=how.sigma, kernel=how.kernel)
        yield from session.evaluate_full_image(blur, target)
        game = yield from session.open_game(blur)
        method = build_greedy_control(budget=max(budgets.values(), default=0))
        explanation, _ = yield from session.play(method.explain(game), blur)
        found = explanation["deletion"]
        assert found.path is not None
        log_odds = [game.ends.value_C[1], *found.path.value_C]
        return {
            area: {
                "greedy_patches": min(budget, len(found.order)),
                "residual_greedy": float(
                    log_odds[min(budget, len(found.order))].neg().double().sigmoid()
                ),
            }
            for area, budget in budgets.items()
        }


def build_greedy_control(budget: int) -> Subset:
    """Hide the patch that raises the target's log-odds most, while one does."""
    score = Target(visible="others", sign=1)
    return Subset(score=score, search=Greedy(), budget=budget, gain=True)
