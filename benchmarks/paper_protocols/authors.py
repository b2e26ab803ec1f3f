"""Run the authors' own functions on the CPU, with the weights of ViT-T."""

import ast
import os
import sys
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import numpy as np
import timm
import torch
from PIL import Image
from torch import Tensor
from torchvision import transforms

from .ours import CHEFER_METRICS, CHEFER_TRANSFORM, MODEL, TIS_FILLS, TIS_TRANSFORM

without_cuda = patch.object(Tensor, "cuda", lambda tensor: tensor)


class Authors:
    """The two repositories, applied to one folder of examples."""

    def __init__(self, chefer: Path, tis: Path, folder: Path):
        sys.path += [str(chefer), str(tis)]
        self.scripts, self.folder = chefer / "baselines" / "ViT", folder
        self.network = timm.create_model(MODEL, pretrained=True).eval().requires_grad_(False)
        files = sorted(folder.glob("images/*/*.jpg"))
        self.images = {f"{x.parent.name}/{x.stem}": Image.open(x).convert("RGB") for x in files}
        classes = timm.data.ImageNetInfo().label_names()
        self.labels = {key: classes.index(key.partition("/")[0]) for key in self.images}

    @without_cuda
    def explain(self, transform: Any, target: str) -> dict[str, list[float]]:
        """Return the transformer attribution of each image, rounded for the record."""
        vit = import_module("baselines.ViT.ViT_LRP")
        network = vit.VisionTransformer(embed_dim=192, num_heads=3, qkv_bias=True)
        network.load_state_dict(self.network.state_dict())
        explainer = import_module("baselines.ViT.ViT_explanation_generator").LRP(network)
        heatmaps = {}
        for key, image in self.images.items():
            index = self.labels[key] if target == "label" else None
            cells = explainer.generate_LRP(transform(image)[None], index, start_layer=1)
            heatmaps[key] = [float(f"{value:.5g}") for value in cells.flatten().tolist()]
        return heatmaps

    def compute_chefer_table(self, heatmaps: dict[str, list[float]]) -> dict[str, float]:
        """Return the columns of the paper's two tables."""
        cells = {key: torch.tensor(values).view(1, 1, 14, 14) for key, values in heatmaps.items()}
        values = [self._perturb(cells, False), self._perturb(cells, True), *self._segment(cells)]
        return dict(zip(CHEFER_METRICS, map(float, values), strict=True))

    def compute_tis_curves(
        self, heatmaps: dict[str, list[float]], n_steps: int
    ) -> dict[str, list[float]]:
        """Return the mean curves, each followed by its mean."""
        inputs = []
        for key, image in self.images.items():
            image_1CHW = TIS_TRANSFORM(image)[None]
            heatmap = transforms.Resize(224)(torch.tensor(heatmaps[key]).view(1, 1, 14, 14))
            inputs.append((image_1CHW, heatmap, int(self.network(image_1CHW).argmax())))
        curves = {}
        for objective in ("insertion", "deletion"):
            for fill, their_fill in TIS_FILLS.items():
                metric_class = getattr(import_module("metrics"), objective.title())
                metric = metric_class(self.network, n_steps, 8, their_fill)
                curve_G = torch.stack([metric(*arguments) for arguments in inputs]).mean(0)
                curves[f"{objective}, {fill}"] = [*curve_G.tolist(), float(curve_G.mean())]
        return curves

    def _perturb(self, cells: dict[str, Tensor], is_negative: bool) -> float:
        """Return the area, by the rule that the author gives in the repository's issue 27."""
        to_pixels = transforms.Compose(CHEFER_TRANSFORM.transforms[:2])
        items = []
        for key, image in self.images.items():
            heatmap = torch.nn.functional.interpolate(cells[key], scale_factor=16, mode="bilinear")
            scaled = (heatmap - heatmap.min()) / (heatmap.max() - heatmap.min())
            items.append((to_pixels(image), scaled[0], self.labels[key]))
        script = self._load_functions("pertubation_eval_from_hdf5.py")
        script |= {"imagenet_ds": items, "sample_loader": torch.utils.data.DataLoader(items, 4)}
        with TemporaryDirectory() as out:
            options = SimpleNamespace(scale="per", wrong=False, neg=is_negative, experiment_dir=out)
            script["eval"](options)
            hits = [np.load(f"{out}/{name}_hits.npy") for name in ("model", "perturbations")]
        print(f"The model is right on {hits[0].sum():.0f} of {len(items)} images.")
        return np.trapezoid(np.vstack(hits).mean(1), dx=0.1)

    @without_cuda
    def _segment(self, cells: dict[str, Tensor]) -> tuple[float, float, float]:
        script = self._load_functions("imagenet_seg_eval.py")
        script |= vars(import_module("utils.metrices"))
        script["get_f1_scores"] = lambda *_: 0  # No table has it, and it fails on ignored pixels.
        script["args"] = SimpleNamespace(method="transformer_attribution", save_img=False, thr=0)
        results = []
        for key, image in self.images.items():
            mask = Image.open(self.folder / "masks" / f"{Path(key).name}.png")
            values_HW = np.array(mask.resize((224, 224), Image.Resampling.NEAREST), int)
            labels = torch.from_numpy(np.where(values_HW == 255, -1, values_HW))[None]
            script["lrp"] = SimpleNamespace(generate_LRP=lambda *_, key=key, **__: cells[key])
            image_1CHW = CHEFER_TRANSFORM(image)[None]
            results.append(script["eval_batch"](image_1CHW, labels, self.network, 0)[:5])
        correct, labelled, intersection, union, precision = map(sum, zip(*results, strict=True))
        return correct / labelled, precision[0] / len(results), (intersection / union).mean()

    def _load_functions(self, name: str) -> dict[str, Any]:
        """Define a script's functions without its top level, which needs a GPU and ImageNet."""
        tree = ast.parse((self.scripts / name).read_text())
        tree.body = [node for node in tree.body if isinstance(node, ast.FunctionDef)]
        namespace = {"np": np, "os": os, "torch": torch, "tqdm": iter, "print": lambda *_: None}
        namespace |= {"model": self.network, "device": "cpu", "batch_size": 1}
        exec(compile(tree, name, "exec"), namespace)
        return namespace
