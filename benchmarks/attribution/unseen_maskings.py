"""Compare `moxi_robust` with its rivals under maskings that none of them has used.

    pip install shap-bpt
    python -m benchmarks.unseen_maskings --data /data/imagenet-val --model resnet18
    python -m benchmarks.unseen_maskings --data /data/imagenet-val --methods gradcam --images 20

The methods run under `zero` on correctly classified images. Their orders are scored there, under
ROAD's imputation, and under a donor, which is an image of another class. Each curve is evaluated
at 11 of its points, unless you add `--all-steps`. The command prints a Markdown table, and computes
only the rows that are missing. It uses a GPU if there is one, always in fp32.

LIME and ShapBPT get the 350 forward passes that `moxi_robust` may take for 49 patches. That number
includes the search's curves and own values, whereas the curves of these rivals are free.

`--methods` takes presets, `shap_bpt`, and the import paths of classes.
"""

from dataclasses import dataclass, replace
from itertools import islice
from pkgutil import resolve_name
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from benchmarks.attribution.orders import (
    OrderMeasurement,
    Results,
    Row,
    build_parser,
    choose_curve_steps,
    draw_correct_images,
    format_mean,
    load_bench,
    pair_rows,
)
from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.api.presets import resolve_component
from pixel_quorum.attribution.methods import Method
from pixel_quorum.attribution.methods.heatmaps import HeatMap
from pixel_quorum.core.system.devices import choose_device
from pixel_quorum.core.system.torch_state import set_float32_precision
from pixel_quorum.inference.masking.donors import Donors
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.inference.players.view import Donor, View
from pixel_quorum.models import Model

REFERENCE = "moxi_robust"
UNSEEN_MASKINGS = {"imputation": LinearImputation(), "donor": Donors(count=1)}
N_DONORS = 32
N_FORWARDS = 350
COMMON_METHODS = ("moxi_fast", "lime", "shap_bpt", "gradcam")
CNN_METHODS = ("gradcam_pp", "layercam", "fullgrad", "lrp")
TRANSFORMER_METHODS = ("libra_fullgrad_plus", "chefer", "tokentm", "legrad")


@dataclass(frozen=True, kw_only=True)
class ShapBpt(HeatMap):
    """ShapBPT's (AAAI 2026) Owen values of the probability under `zero`, by the authors' code."""

    component_id: ClassVar[str] = "benchmarks.unseen_maskings.ShapBpt"

    forwards: int
    batch_size: int = 16  # The default of 64 would choose the regions to split only a few times.

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Return the value of each pixel (B, H, W)."""
        images = zip(images_BCHW, targets, strict=True)
        return torch.stack([self._explain_image(model, *image) for image in images])

    @torch.no_grad()
    def _explain_image(self, model: Model, image_CHW: Tensor, target: int) -> Tensor:
        from shap_bpt import Explainer

        def predict(visible_BHW: np.ndarray) -> np.ndarray:
            masked_BCHW = image_CHW * torch.from_numpy(visible_BHW).to(model.device)[:, None]
            return model.probabilities(model.logits(masked_BCHW))[:, [target]].cpu().numpy()

        pixels_HWC = View(image_CHW.cpu(), model.preprocessing).pixels_HWC
        explainer = Explainer(predict, pixels_HWC, num_explained_classes=1)
        (heat_HW,) = explainer.explain_instance(self.forwards, batch_size=self.batch_size)
        return torch.from_numpy(heat_HW).float().to(model.device)


def build_method(name: str) -> Method:
    """Build the method that `--methods` names. LIME and ShapBPT get `N_FORWARDS`."""
    if name == "shap_bpt":
        return ShapBpt(forwards=N_FORWARDS)
    method = resolve_name(name)() if "." in name else resolve_component("methods", name)
    return replace(method, forwards=N_FORWARDS) if name == "lime" else method


def list_qualities(row: Row) -> list[float]:
    """Return a row's quality under the bench's masking, and then under each other masking.

    The quality is the mean of the insertion AUC and of 1 minus the deletion AUC.
    """
    all_aucs = (row["auc"], *row["other_aucs"])
    return [(aucs["insertion"] + 1 - aucs["deletion"]) / 2 for aucs in all_aucs]


def build_table(results: Results, title: str) -> Table:
    """Tabulate each method's quality, and the reference's lead under each masking."""
    lines = []
    for name in results:
        pairs = pair_rows(results, name, REFERENCE)
        if not pairs:
            continue
        quality_n2M = np.array([[list_qualities(row) for row in pair] for pair in pairs])
        lead_nM = quality_n2M[:, 1] - quality_n2M[:, 0]
        leads = (*lead_nM.T, lead_nM[:, 1:].mean(1))
        lines.append(
            [
                name,
                str(len(pairs)),
                f"{np.mean([row['total_forwards'] for row, _ in pairs]):,.0f}",
                *(f"{quality:.3f}" for quality in quality_n2M[:, 0].mean(0)),
                *("" if name == REFERENCE else format_mean(n.tolist(), signed=True) for n in leads),
            ]
        )
    heads = ["method", "n", "forward passes", "own masking", *UNSEEN_MASKINGS]
    heads += [f"lead of {REFERENCE}, {name}" for name in ("own masking", *UNSEEN_MASKINGS)]
    heads.append("lead, mean of the unseen")
    return Table(heads, lines, title)


def main() -> None:
    """Run the missing methods, and print the table."""
    parser = build_parser(__doc__, images=100, masking="zero")
    parser.add_argument("--all-steps", action="store_true", help="Evaluate whole curves.")
    options = parser.parse_args()
    device, n_players = choose_device(), options.grid**2
    set_float32_precision(device)
    bench = load_bench(options, PatchGrid(grid=options.grid), device)
    donor_images = islice(draw_correct_images(bench.model, options.data), N_DONORS)
    bench = replace(bench, donors=[Donor(item.image_CHW, item.target) for item in donor_images])
    single_pass_methods = CNN_METHODS if bench.model.transformer is None else TRANSFORMER_METHODS
    steps = None if options.all_steps else choose_curve_steps(n_players)
    measurements = {
        name: OrderMeasurement(
            method=build_method(name), steps=steps, other_maskings=tuple(UNSEEN_MASKINGS.values())
        )
        for name in (REFERENCE, *(options.methods or COMMON_METHODS + single_pass_methods))
    }
    results = bench.measure(measurements, options)
    print(build_table(results, f"{options.model}, {n_players} patches").to_markdown())


if __name__ == "__main__":
    main()
