"""Check whether a search with a fast copy finds the orders of fp32, and how much it verifies.

    python -m benchmarks.verified --data /data/imagenet-val --images 8 --model resnet50

The images and --model are chosen as in `benchmarks.screened`.
"""

from itertools import islice

import numpy as np
import torch

from benchmarks.effects import require_fast_copy
from benchmarks.orders import TargetImage, build_parser, draw_correct_images, read_model_component
from benchmarks.screened import parse_method
from pipeline.api.presets import build_preset
from pipeline.attribution.methods import Attribution, Method
from pipeline.core.system.torch_state import set_float32_precision
from pipeline.inference.engine import Engine
from pipeline.inference.fast_copies import FAST_PRECISIONS, attach_fast_copy
from pipeline.inference.game.session import EngineCoroutine, ImageSession
from pipeline.inference.masking import Masking
from pipeline.inference.players import View
from pipeline.inference.players.patch_grid import PatchGrid
from pipeline.models import Model


def search_image(
    model: Model, image: TargetImage, method: Method, masking: Masking, grid: int
) -> Attribution:
    """Run a search that has a single objective on one image."""

    def run_method() -> EngineCoroutine[Attribution]:
        """Open the image's game, and return the method's only attribution."""
        regions_HW = PatchGrid(grid=grid).cut(*model.input_hw)
        session = ImageSession(model, View(image.image_CHW, model.preprocessing), regions_HW, "")
        yield from session.evaluate_full_image(masking, image.target)
        game = yield from session.open_game(masking)
        explanation, _ = yield from session.play(method.explain(game), masking)
        (attribution,) = explanation.values()
        return attribution

    (result,) = Engine(model).run([run_method()], in_flight=1)
    return result


def main() -> None:
    """Search each image in both precisions, and print a line for each search and a summary."""
    default_methods = ["moxi_insertion", "moxi_deletion"]
    parser = build_parser(
        __doc__, stores_rows=False, images=4, masking="zero", methods=default_methods
    )
    default_device = "cuda" if torch.cuda.is_available() else "cpu"
    parser.add_argument("--device", default=default_device, help="The device of the model.")
    parser.add_argument(
        "--ranking", default="bf16", choices=FAST_PRECISIONS, help="The precision of the copy."
    )
    options = parser.parse_args()
    set_float32_precision(torch.device(options.device).type)
    component = read_model_component(options.model)
    exact_model = component.load(options.device, "fp32")
    masking = build_preset("masking", options.masking)
    verified_model = attach_fast_copy(exact_model, options.ranking, masking)
    recomputed_fractions = []
    value_errors = []  # The largest difference of the values along each order that is equal.
    for image in islice(draw_correct_images(exact_model, options.data), options.images):
        for name in options.methods:
            method = parse_method(name)
            exact = search_image(exact_model, image, method, masking, options.grid)
            with require_fast_copy(name):
                verified = search_image(verified_model, image, method, masking, options.grid)
            assert verified.details is not None
            assert exact.path is not None and verified.path is not None
            recomputed_fractions.append(verified.details["recomputed"])
            is_equal = exact.order == verified.order
            if is_equal:
                value_errors.append(float((exact.path.value_C - verified.path.value_C).abs().max()))
            print(
                f"{image.key} {name}: {'equal' if is_equal else 'DIFFERS'}, {verified.details}, "
                f"{verified.evaluations:,} forward passes instead of {exact.evaluations:,}",
                flush=True,
            )
    print(
        f"{len(value_errors)} of {len(recomputed_fractions)} orders are equal, and the values "
        f"along them differ by at most {max(value_errors, default=np.nan):.1g}."
    )
    low, median, high = np.quantile(recomputed_fractions, [0, 0.5, 1])
    print(f"The median fraction recomputed in fp32 is {median:.2f} (from {low:.2f} to {high:.2f}).")


if __name__ == "__main__":
    main()
