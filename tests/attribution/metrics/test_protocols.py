"""Coarse heatmaps, fills, labels and pooled counts give the values of plain loops."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from timm.models import VisionTransformer
from torch.nn.functional import interpolate
from torchvision import transforms

from pixel_quorum import compare_methods, evaluate_heatmaps, explain
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.metrics.confidence import Confidence
from pixel_quorum.core.storage import METADATA_KEY, RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.black import Black
from tests.support import paper, pets

pytestmark = pytest.mark.usefixtures("one_thread")
TRANSFORM = transforms.Compose([transforms.ToTensor(), transforms.Normalize(0.5, 0.5)])
CELLS = torch.rand(1, 1, 8, 8, generator=torch.Generator().manual_seed(0))
SMOOTH = interpolate(CELLS, 32, mode="bilinear")[0, 0]
PHOTO = pets.draw_pet("cat", np.random.default_rng(0))[0]
CODE = """
import torch

def coarse(model, images, targets):
    return torch.rand(1, 1, 8, 8, generator=torch.Generator().manual_seed(0))

def fine(model, images, targets):
    return images.std(1) + torch.arange(1024.0).view(32, 32) / 1e4

def truth(labels):
    return labels

def explained(model, images, classes, heatmaps):
    return classes
"""


def read_pixel(heatmaps):
    return heatmaps[0, 9, 22]


read_pixel.heatmap_scale = "raw"


def read_rows(**where):
    return RunDir("run", CURVES).read(None, **where).sort_by("key").to_pylist()


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)
    Path("mine.py").write_text(CODE)


@pytest.mark.parametrize("grid", [4, 8, 16])
def test_coarse_heatmap_is_bilinear_whatever_the_players(grid):
    options = {"grid": grid, "metric": read_pixel, "transform": TRANSFORM, "output": "softmax"}
    for found in (
        explain(pets.network(), [PHOTO], method=lambda *_: CELLS, **options),
        evaluate_heatmaps(CELLS, pets.network(), [PHOTO], **options),
    ):
        assert found.curve[0].value == pytest.approx(float(SMOOTH[9, 22]))
        means = interpolate(SMOOTH[None, None], grid, mode="area")
        assert found.attributions[0]["insertion"].scores_N.float().allclose(means.flatten())


@pytest.mark.parametrize(
    "method", ["chefer", "legrad", "rollout", "tokentm", "libra_fullgrad_plus"]
)
def test_map_of_tokens_is_bilinear_over_pixels(method):
    torch.manual_seed(0)
    network = VisionTransformer(32, 8, num_classes=3, embed_dim=16, depth=2, num_heads=2).eval()
    options = {"grid": 4, "metric": read_pixel, "transform": TRANSFORM}
    found = explain(network, [PHOTO], method=method, **options)
    blocks = replace(build_preset("methods", method), smooth=False)
    tokens = torch.as_tensor(explain(network, [PHOTO], method=blocks, **options).scores[0])
    tokens = tokens.view(1, 1, 4, 4)
    expected = interpolate(tokens, 32, mode="bilinear")[0, 0, 9, 22]
    assert found.curve[0].value == pytest.approx(float(expected), abs=1e-6)


def test_average_drop_under_black_multiplies_before_the_normalisation():
    network, weight = pets.network(), (SMOOTH - SMOOTH.min()) / (SMOOTH.max() - SMOOTH.min())
    network[0].weight.data[0, 2] += 0.2
    pixels = transforms.ToTensor()(PHOTO)
    before, after = (
        network(torch.stack([pixels, pixels * weight]) * 2 - 1).softmax(1)[:, 0].tolist()
    )
    found = evaluate_heatmaps(
        CELLS,
        network,
        [PHOTO],
        metric=Confidence(masking=Black()),
        transform=TRANSFORM,
        output="softmax",
    )
    assert found.curve[0].value == pytest.approx(1 - after / before, abs=1e-5)


@pytest.mark.usefixtures("project", "without_report")
def test_protocol_from_yaml_reads_the_accuracy_against_the_label():
    labels = [0, 1, 1, 1]  # The third image shows a cat.
    for number, label in enumerate(labels):
        Path(f"photos/{label}").mkdir(exist_ok=True)
        Path(f"photos/{number}.png").rename(f"photos/{label}/{number}.png")
    Path("experiment").mkdir()
    Path("experiment/paper.yaml").write_text(
        "metrics:\n- chefer_negative: {masking: zero, end: 0.8}\n- mine.py:truth\n"
        "- soft: {preset: regions, deletion_masking: {preset: blur, sigma: 2}}\n- mine.py:explained"
    )
    paper.run(f"hydra.searchpath=[{Path.cwd()}]", "experiment=paper", "methods=[mine.py:fine]")
    assert [row["value"] for row in read_rows(measure="truth", objective="deletion")] == labels
    assert [row["value"] for row in read_rows(measure="explained")][::2] == [0, 1, 0, 1]
    assert len(read_rows(curve_masking="blur(sigma=2)")) == 4
    network = pets.network()
    network.load_state_dict(torch.load("first.pth"))
    for row, label in zip(read_rows(measure="auc_accuracy_least_first"), labels, strict=True):
        image = TRANSFORM(Image.open(f"photos/{row['key']}.png"))
        ranks = (image.std(0).flatten() + torch.arange(1024) / 1e4).argsort().argsort().view(32, 32)
        masked = torch.stack([image * (ranks >= int(102.4 * step)) for step in range(11)])
        correct = (network(masked).argmax(1) == label).tolist()
        assert row["correct"] == correct
        assert row["value"] == pytest.approx(np.trapezoid(np.float64(correct[:9])) / 10, abs=1e-3)


@pytest.mark.usefixtures("project")
def test_accuracy_without_labels_is_refused():
    with pytest.raises(UsageError, match="needs the true classes"):
        paper.run("methods=[random_0]", "metrics=[chefer_positive]")


@pytest.mark.slow
@pytest.mark.usefixtures("project")
def test_miou_is_pooled_in_a_sweep_and_passes_a_regression_check():
    masks = np.stack([np.tile(np.arange(32) < width, (32, 1)) for width in (2, 5, 20, 30)])
    for number, mask in enumerate(masks):
        Image.fromarray(mask).save(f"masks/{number}.png")
    arguments = ("methods=[mine.py:coarse,gradcam]", "metrics=[chefer_miou]", "masks.ignore=7")
    paper.run("-m", *arguments, "players.grid=2,4", "tracking=offline", "out=sweep")
    chosen = (SMOOTH.mean() < SMOOTH).numpy()
    expected = np.mean(
        [(a & b).sum() / (a | b).sum() for a, b in [(chosen, masks), (~chosen, ~masks)]]
    )
    summary = pq.read_table("sweep/summary.parquet", filters=[("method", "=", "coarse")])
    assert summary["value"].to_pylist() == pytest.approx([expected] * 4)
    paper.run(*arguments)
    paper.promote()
    assert paper.check("second.pth", "strict=false")[0] == 0
    drift = pq.read_table("nights/drift.parquet", filters=[("method", "=", "coarse")])
    assert np.mean(drift["against_value"]) == pytest.approx(expected)


@pytest.mark.thorough
@pytest.mark.usefixtures("project", "without_report")
def test_old_rows_that_may_have_read_heatmaps_as_blocks_are_computed_again():
    np.savez("maps.npz", **dict.fromkeys("0123", CELLS))
    arguments = ("methods=[mine.py:coarse,mine.py:fine,heatmaps]", "metrics=[regions,mask_energy]")
    arguments += ("methods.heatmaps.path=maps.npz",)
    paper.run(*arguments)
    for file in Path("run/results").rglob("*.parquet"):
        rows = pq.ParquetFile(file).read().drop_columns(["smoothed"])
        footer = rows.schema.metadata[METADATA_KEY].replace(b"smooths_heatmaps", b"unknown")
        rows = rows.replace_schema_metadata({METADATA_KEY: footer})
        pq.write_table(rows, file)
    scope = Path("run/scope/last.json")
    scope.write_text(scope.read_text().replace("smooths_heatmaps", "unknown"))
    paper.promote()
    with pytest.raises(UsageError, match="of coarse, fine and heatmaps by other rules"):
        paper.check("second.pth")
    paper.run(*arguments)
    shelves = [pq.read_table(x / "results") for x in Path("run/code/rows").iterdir()]
    renewed = {(row["method"], row["measure"]) for rows in shelves for row in rows.to_pylist()}
    assert renewed == {(method, "mask_energy") for method in ("coarse", "fine", "heatmaps")}


@pytest.mark.thorough
@pytest.mark.usefixtures("project")
def test_refusal_of_masks_under_a_crop_before_the_resize_advises_transformed_copies():
    steps = [transforms.CenterCrop(24), transforms.Resize(32), *TRANSFORM.transforms]
    with pytest.raises(UsageError, match=r"copies .* after your transform's geometric steps"):
        compare_methods(
            pets.network(), "photos", masks="masks", transform=transforms.Compose(steps), out="run"
        )


@pytest.mark.thorough
@pytest.mark.usefixtures("project", "without_report")
def test_only_curve_with_its_own_fill_works_beside_dropped_tokens():
    network = VisionTransformer(32, 8, num_classes=3, embed_dim=16, depth=1, num_heads=2)
    options = {"methods": ["rollout"], "metrics": ["chefer_positive"], "out": "run", "workers": 0}
    settings = ["masking=token_drop", "players.grid=4", "tracking=disabled", "label_check=skip"]
    result = compare_methods(network, [(TRANSFORM(PHOTO), 1)], settings=settings, **options)
    assert result.rows["curve_masking"].to_pylist() == ["black"]
