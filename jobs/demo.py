"""Write example data: eight photographs as WebDataset tars, or the digits of the audit's tutorial.

The photographs are from scikit-image and scikit-learn. With `picture=<file>`, the command also
explains the first of them and saves the figure, which gives a first impression of what an
evaluation measures.

`example=digits` instead writes 120 handwritten threes and eights, and a ResNet-18 that has learnt
to take a stamp for an eight.

    pixel-quorum demo
    pixel-quorum demo picture=first.png
    pixel-quorum demo example=digits out=digits
"""

from dataclasses import dataclass, replace
from pathlib import Path

from omegaconf import MISSING

from pixel_quorum.core.components.limits import at_least, one_of, setting
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY

MODEL_PRESET = "resnet18"
EXAMPLE_INPUT_SIZE = (3, 112, 112)
"""Half of the model's usual side length, which makes the example four times faster."""


@dataclass(frozen=True)
class DemoConfig:
    """The settings of `demo`. conf/demo.yaml describes each setting."""

    example: str = setting("photographs", one_of("photographs", "digits"))
    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    samples_per_shard: int = setting(4, at_least(1))
    picture: str | None = None


@entry_point("demo", DemoConfig)
def main(config: DemoConfig) -> None:
    """Write the missing files of the example, and the figure if it is requested."""
    if config.example == "digits":
        _write_digits(Path(config.out))
    else:
        _pack_photographs(config)
    if config.picture:
        from pixel_quorum.data.packers.demo import Demo

        first_entry = next(Demo().entries())
        figure_path = save_example_figure(str(first_entry.image), config.picture)
        print(f"Saved a first picture: {figure_path}", flush=True)


def _write_digits(folder: Path) -> None:
    """Write the digits and train their model, unless an earlier command has done so."""
    from .training.stamped_digits import WEIGHTS_FILE, build_example

    if not (folder / WEIGHTS_FILE).exists():
        print("Training a last layer to tell handwritten eights from threes ...", flush=True)
        build_example(folder)
    print(f"The images are in {folder}, and the model is {folder / WEIGHTS_FILE}")


def _pack_photographs(config: DemoConfig) -> None:
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.data.packers.demo import Demo
    from pixel_quorum.data.packing import pack_shards, plan_packing

    plan = plan_packing(Demo(), name="demo", samples_per_shard=config.samples_per_shard)
    pack_shards(plan, Storage(config.out), source={"packages": "scikit-image, scikit-learn"})
    # Users' scripts match the phrases "8 photographs" and "a first picture".
    print(f"Packed {plan.n_images} photographs into {len(plan.shards)} demo shards in {config.out}")


def save_example_figure(image_path: str, figure_path: str) -> str:
    """Explain one image with a quick method, and save the figure unless it already exists.

    It creates missing directories, and returns `figure_path`.
    """
    if Path(figure_path).is_file():
        return figure_path
    from pixel_quorum.api import explain
    from pixel_quorum.api.presets import build_preset
    from pixel_quorum.attribution.methods.fast import Fast

    preset = build_preset("model", MODEL_PRESET)
    model = replace(preset, preprocessing={"input_size": EXAMPLE_INPUT_SIZE}).load()
    explanation = explain(model, image_path, method=Fast(quality="draft"))
    Path(figure_path).parent.mkdir(parents=True, exist_ok=True)
    explanation.figure().savefig(figure_path, format="png", dpi=110)
    return figure_path


if __name__ == "__main__":
    main()
