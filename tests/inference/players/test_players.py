"""Test that every kind of players gives each pixel one player, and each player some pixels."""

import io
import sys
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from PIL import Image
from scipy.ndimage import label as scipy_label

from pixel_quorum.api import explain
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.core.components import get_component_name
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.build import build
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data import Sample
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.players import View, build_blank_view
from pixel_quorum.inference.players.connected import make_regions_connected
from pixel_quorum.inference.players.label_maps import LabelMaps
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.inference.players.regions import (
    convert_masks_to_regions,
    decode_regions,
    encode_regions,
    renumber_regions,
)
from pixel_quorum.inference.players.saliency_groups import SaliencyGroups
from pixel_quorum.inference.players.seeds import Seeds
from pixel_quorum.inference.players.segment_anything import SegmentAnything
from pixel_quorum.inference.players.slico import Slico
from pixel_quorum.jobs import aggregate
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.studies.base.registry import build_checks
from pixel_quorum.studies.base.work import build_provenance
from tests.support.files import encode, write_tar
from tests.support.processes import run_job
from tests.support.report_data import read_inline_images, read_json_element
from tests.support.synthetic import write_parts

PREPROCESSING = {"input_size": (3, 64, 96), "mean": (0.5, 0.4, 0.3), "std": (0.2, 0.3, 0.4)}


def build_view(height: int = 64, width: int = 96, seed: int = 0) -> View:
    """Draw smooth blobs for superpixels to follow, with noise that fragments the superpixels."""
    rng = np.random.default_rng(seed)
    blobs = Image.fromarray(rng.integers(0, 256, (6, 8, 3), dtype=np.uint8))
    pixels_HWC = np.asarray(blobs.resize((width, height), Image.Resampling.BICUBIC), np.float32)
    pixels_HWC = np.clip(pixels_HWC + rng.normal(0, 25, pixels_HWC.shape), 0, 255).astype(np.uint8)
    mean, std = (torch.tensor(PREPROCESSING[name]) for name in ("mean", "std"))
    image_CHW = ((torch.from_numpy(pixels_HWC) / 255 - mean) / std).permute(2, 0, 1)
    size = {"input_size": (3, height, width)}
    return View(image_CHW, PREPROCESSING | size)


def count_pieces(regions_HW: torch.Tensor) -> list[int]:
    """Count the connected components of each region with SciPy."""
    return [scipy_label(regions_HW.numpy() == row)[1] for row in range(int(regions_HW.max()) + 1)]


def check_and_count_players(regions_HW: torch.Tensor, height: int = 64, width: int = 96) -> int:
    """Check that the players are numbered without gaps, and return their number."""
    assert regions_HW.shape == (height, width) and regions_HW.dtype == torch.int64
    players = regions_HW.unique()
    assert players.tolist() == list(range(len(players)))
    return len(players)


PLAYERS = [
    PatchGrid(grid=8),
    Slico(region_size=12),
    Slico(region_size=12, connected=True),
    Seeds(num_superpixels=40),
    Seeds(num_superpixels=40, connected=True),
]


@pytest.mark.parametrize("players", PLAYERS, ids=get_component_name)
def test_every_pixel_has_one_player_and_every_player_a_pixel(players):
    regions_HW = players(build_view())
    assert check_and_count_players(regions_HW) > 20
    assert torch.equal(regions_HW, players(build_view()))


def test_renumbering_keeps_the_order_of_labels():
    assert renumber_regions(torch.tensor([[7, 7], [2, 9]])).tolist() == [[1, 1], [0, 2]]


@pytest.mark.parametrize("players", [Slico(), Seeds()])
def test_default_superpixels_give_49_players_at_224_pixels(players):
    assert check_and_count_players(players(build_view(224, 224)), 224, 224) == 49


def test_superpixels_match_opencv_on_bgr_pixels():
    cv2 = pytest.importorskip("cv2")
    view = build_view()
    bgr_HWC = cv2.cvtColor(view.pixels_HWC, cv2.COLOR_RGB2BGR)
    slic = cv2.ximgproc.createSuperpixelSLIC(bgr_HWC, region_size=12, ruler=20.0)  # SLICO
    slic.iterate(20)
    assert np.array_equal(
        renumber_regions(torch.from_numpy(slic.getLabels())), Slico(region_size=12)(view)
    )
    seeds = cv2.ximgproc.createSuperpixelSEEDS(96, 64, 3, num_superpixels=40, num_levels=3)
    seeds.iterate(bgr_HWC, 10)
    expected_HW = renumber_regions(torch.from_numpy(seeds.getLabels()))
    assert np.array_equal(expected_HW, Seeds(num_superpixels=40)(view))


@pytest.mark.parametrize("seed", range(3))
def test_connecting_regions_keeps_their_number(seed):
    fragmented_HW = Slico(region_size=12)(build_view(seed=seed))
    assert max(count_pieces(fragmented_HW)) > 1
    connected_HW = make_regions_connected(fragmented_HW)
    assert set(count_pieces(connected_HW)) == {1}
    assert check_and_count_players(connected_HW) == check_and_count_players(fragmented_HW)
    assert torch.equal(make_regions_connected(connected_HW), connected_HW)


def test_fragment_joins_the_neighbour_with_the_longest_border():
    fragmented_HW = torch.tensor([[0, 0, 1, 1], [0, 2, 1, 1], [0, 0, 1, 0], [2, 2, 2, 2]])
    expected = [[0, 0, 1, 1], [0, 0, 1, 1], [0, 0, 1, 1], [2, 2, 2, 2]]
    assert make_regions_connected(fragmented_HW).tolist() == expected


def test_nested_fragments_join_the_surrounding_region():
    fragmented_HW = torch.zeros(9, 16, dtype=torch.long)
    fragmented_HW[2:7, 2:7], fragmented_HW[:, 9:12] = 1, 1
    fragmented_HW[4, 4], fragmented_HW[:, 13:] = 2, 2  # One pixel lies inside a fragment.
    regions_HW = make_regions_connected(fragmented_HW)
    assert set(count_pieces(regions_HW)) == {1}
    assert (regions_HW[2:7, 2:7] == 0).all()
    single_region_HW = torch.zeros(3, 3, dtype=torch.long)
    assert torch.equal(make_regions_connected(single_region_HW), single_region_HW)


def test_first_of_equally_large_pieces_keeps_its_region():
    assert make_regions_connected(torch.tensor([[0, 1, 0]])).tolist() == [[0, 1, 1]]


def build_groups(cells: int, size: int) -> SaliencyGroups:
    return SaliencyGroups(prior=GradCam(), cells=cells, size=size)


def test_cells_are_grouped_by_descending_heatmap_value():
    heat_44 = torch.tensor(
        [[9, 9, 1, 1], [9, 9, 1, 1], [5, 5, 9, 9], [5, 5, 9, 9]], dtype=torch.float32
    )
    heat_HW = heat_44.repeat_interleave(16, 0).repeat_interleave(24, 1)
    pairs_HW = build_groups(2, 2)(build_view(), heat_HW)  # The cells are [[9, 1], [5, 9]].
    assert pairs_HW[::32, ::48].tolist() == [[0, 1], [1, 0]]
    assert check_and_count_players(pairs_HW) == 2
    singles_HW = build_groups(2, 1)(build_view(), heat_HW)
    assert singles_HW[::32, ::48].tolist() == [[0, 3], [2, 1]]  # Ties go to the first cell.


@pytest.mark.parametrize(("cells", "size"), [(10, 4), (28, 8), (7, 5), (3, 9), (64, 1)])
def test_saliency_groups_match_opencv_resizing(cells, size):
    cv2 = pytest.importorskip("cv2")
    heat_HW = torch.rand(64, 96, generator=torch.Generator().manual_seed(0))
    regions_HW = build_groups(cells, size)(build_view(), heat_HW)
    n = cells**2 // size
    assert check_and_count_players(regions_HW) == n
    rank_P = np.argsort(np.argsort(-cv2.resize(heat_HW.numpy(), (cells, cells)), axis=None))
    group_NN = np.minimum(rank_P // size, n - 1).reshape(cells, cells).astype(np.uint16)
    expected_HW = cv2.resize(group_NN, (96, 64), interpolation=cv2.INTER_NEAREST)
    np.testing.assert_array_equal(regions_HW, expected_HW)


def test_cells_left_over_join_the_last_group():
    heat_HW = torch.arange(64 * 96).view(64, 96).float()
    regions_HW = build_groups(4, 3)(build_view(), heat_HW)  # 16 cells form five groups.
    assert regions_HW.flatten().bincount().tolist() == [16 * 24 * size for size in (3, 3, 3, 3, 4)]


def test_constant_or_nan_heatmap_is_rejected():
    for heat_HW in (torch.ones(64, 96), torch.full((64, 96), torch.nan)):
        with pytest.raises(ValueError, match=r"players\.prior: The heatmap is constant"):
            build_groups(4, 2)(build_view(), heat_HW)


@pytest.mark.parametrize("count", [1, 256, 257, 3000])
def test_regions_survive_a_png_round_trip(count):
    regions_HW = (torch.arange(64 * 96) % count).view(64, 96)
    assert torch.equal(decode_regions(encode_regions(regions_HW)), regions_HW)


def test_explain_accepts_players_derived_from_a_heatmap(tiny_model):
    image = Image.fromarray(np.random.default_rng(0).integers(0, 256, (160, 160, 3), np.uint8))
    result = explain(tiny_model, [image, image.rotate(90)], players=build_groups(8, 16))
    prior_result = explain(tiny_model, image, method="gradcam", players=build_groups(8, 16))
    assert [
        check_and_count_players(torch.from_numpy(regions_HW), 160, 160)
        for regions_HW in result.regions
    ] == [4, 4]
    assert sorted(result.order[0]) == [0, 1, 2, 3]
    assert not np.array_equal(*result.regions)
    np.testing.assert_array_equal(result.regions[0], prior_result.regions[0])
    assert [by_objective["insertion"].evaluations for by_objective in result.attributions] == [
        10 + 1
    ] * 2
    # The heatmap is computed once.
    assert prior_result.attributions[0]["insertion"].evaluations == 1
    assert prior_result.order[0] == [0, 1, 2, 3]  # The groups are already sorted by heatmap.


@pytest.mark.parametrize(
    ("players", "name"),
    [
        (Slico(), "slico30"),
        (Slico(region_size=15, ruler=40.0), "slico15(ruler=40)"),
        (Seeds(connected=True), "seeds50(connected=True)"),
        (build_groups(10, 4), "groups10x4(prior=grad_cam)"),
    ],
)
def test_player_names_include_changed_settings(players, name):
    assert get_component_name(players) == name


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: Slico(region_size=0), r"players\.region_size=0: The value must be at least 1"),
        (lambda: Slico(region_size=65)(build_view()), r"players\.region_size=65: .* 64x96"),
        (lambda: Seeds(num_levels=0), r"players\.num_levels=0"),
        (lambda: Seeds(smoothing=6), r"players\.smoothing=6"),
        (lambda: Seeds(num_superpixels=1537)(build_view()), "Use at most 1536"),
        (lambda: build_groups(4, 17), r"players\.size=17: .* 1 to 16"),
        (lambda: build_groups(65, 1)(build_view()), r"players\.cells=65: .* 64x96"),
        (lambda: SaliencyGroups(prior=PatchGrid()), r"players\.prior: The prior must be a method"),
    ],
)
def test_invalid_player_settings_are_rejected(build, message):
    with pytest.raises(UsageError, match=message):
        build()


def test_missing_opencv_modules_give_an_install_hint(monkeypatch):
    for module in (SimpleNamespace(), SimpleNamespace(ximgproc=SimpleNamespace()), None):
        monkeypatch.setitem(sys.modules, "cv2", module)
        with pytest.raises(UsageError, match=r"pip install .*opencv-contrib-python-headless"):
            Slico(region_size=12)(build_view())


def encode_npz(**arrays) -> bytes:
    buffer = io.BytesIO()
    np.savez_compressed(buffer, **arrays)
    return buffer.getvalue()


def read_regions(content: bytes, hw=(64, 96), exif: bool = False, **preprocessing) -> torch.Tensor:
    """Return the regions that a label map gives for an image of `hw` pixels."""
    image_bytes = encode(Image.new("RGB", (hw[1], hw[0])), "PNG")
    sample = Sample(shard="s", key="k", encoded=image_bytes, label=None, exif=exif)
    sample = replace(sample, members={"seg.png": content})
    view = build_view()
    settings = {**PREPROCESSING, "crop_pct": 1.0, "crop_mode": "squash"} | preprocessing
    settings["input_size"] = (3, 64, 96)
    return LabelMaps(member="seg.PNG")(View(view.image_CHW, settings, sample))


SQUARES_HW = PatchGrid(grid=16).cut(64, 96).numpy()  # 256 regions of 4 x 6 pixels
RGB_HWC = np.stack([SQUARES_HW % 3, SQUARES_HW // 3 % 3, SQUARES_HW // 9], 2).astype(np.uint8)


def build_palette_image() -> Image.Image:
    image = Image.fromarray(SQUARES_HW.astype(np.uint8), "L").copy()
    image.putpalette([0, 0, 0] * 256)  # Only the indices matter, not their colours.
    return image


@pytest.mark.parametrize(
    "content",
    [
        pytest.param(encode(Image.fromarray(SQUARES_HW.astype(np.uint8)), "PNG"), id="8 bit"),
        pytest.param(encode(Image.fromarray((SQUARES_HW * 200).astype(np.uint16)), "PNG"), id="16"),
        pytest.param(encode(build_palette_image(), "PNG"), id="palette"),
        pytest.param(encode_npz(regions=SQUARES_HW - 7), id="regions"),
        pytest.param(encode_npz(masks=np.arange(255)[:, None, None] == SQUARES_HW), id="masks"),
    ],
)
def test_all_label_map_formats_give_the_same_regions(content):
    assert np.array_equal(read_regions(content), SQUARES_HW)


def test_every_colour_is_a_region():
    regions_HW = read_regions(encode(Image.fromarray(RGB_HWC), "PNG"))
    assert check_and_count_players(regions_HW) == 256
    assert (
        len(np.unique(np.stack([regions_HW.numpy(), SQUARES_HW]).reshape(2, -1), axis=1).T) == 256
    )


def test_label_map_is_resized_and_cropped_like_its_image():
    quarters_HW = np.zeros((128, 192), np.uint8)  # This is twice the model's input size.
    quarters_HW[:64, 96:], quarters_HW[64:, :96], quarters_HW[64:, 96:] = 1, 2, 3
    quarters_HW[:4] = 9  # The crop removes this region.
    content = encode(Image.fromarray(quarters_HW), "PNG")
    whole_HW = read_regions(content, (128, 192))
    assert check_and_count_players(whole_HW) == 5
    np.testing.assert_array_equal(whole_HW[2:], PatchGrid(grid=2).cut(64, 96)[2:])
    cropped_HW = read_regions(content, (128, 192), crop_pct=0.5)
    np.testing.assert_array_equal(cropped_HW, PatchGrid(grid=2).cut(64, 96))


@pytest.mark.parametrize("crop_mode", ["center", "squash", "border"])
def test_regions_align_with_the_image_in_every_crop_mode(tiny_model, crop_mode):
    """An image of two colours serves as its own label map."""
    is_white_HW = np.arange(150 * 200).reshape(150, 200) % 200 > 100
    image_bytes = encode(Image.fromarray(is_white_HW.astype(np.uint8) * 255).convert("RGB"), "PNG")
    settings = tiny_model.preprocessing | {"crop_mode": crop_mode, "crop_pct": 0.9}
    image_CHW = ImagePreprocessor(settings)(Image.open(io.BytesIO(image_bytes)).convert("RGB"))
    sample = Sample(
        shard="s", key="k", encoded=image_bytes, label=None, members={"seg.png": image_bytes}
    )
    view = View(image_CHW, settings, sample)
    regions_HW = LabelMaps(member="seg.png")(view)
    assert check_and_count_players(regions_HW, 160, 160) == (3 if crop_mode == "border" else 2)
    level_HW = view.pixels_HWC[..., 0]
    for region in regions_HW.unique().tolist():  # Each region has one colour, except at its edge.
        assert level_HW[regions_HW == region].std() < 20
    white = int(regions_HW.max())
    assert level_HW[regions_HW == white].mean() > 245


def test_expected_map_size_follows_the_exif_orientation():
    image = Image.fromarray(SQUARES_HW.T.astype(np.uint8))  # 96 x 64, turned to 64 x 96
    exif = image.getexif()
    exif[0x0112] = 6
    image_bytes = encode(image.convert("RGB"), "PNG", exif=exif)
    content = encode(Image.fromarray(SQUARES_HW.astype(np.uint8)).resize((64 * 3, 96 * 3)), "PNG")
    sample = Sample(
        shard="s", key="k", encoded=image_bytes, label=None, members={"seg.png": content}
    )
    view = View(build_view().image_CHW, PREPROCESSING, replace(sample, exif=True))
    with pytest.raises(
        ValueError, match="288x192 pixels, which is neither the image's own 64x96 nor"
    ):
        LabelMaps(member="seg.png")(view)
    with pytest.raises(ValueError, match="the image's own 96x64 nor the model's 64x96"):
        LabelMaps(member="seg.png")(View(view.image_CHW, PREPROCESSING, sample))


def test_label_map_of_the_input_size_is_not_transformed():
    content = encode(Image.fromarray(SQUARES_HW.astype(np.uint8)), "PNG")
    assert np.array_equal(read_regions(content, (128, 300), crop_pct=0.5), SQUARES_HW)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (
            encode(Image.new("L", (95, 64)), "PNG"),
            "64x95 .* the image's own 80x80 nor",
        ),
        (encode(Image.new("RGBA", (96, 64)), "PNG"), "mode RGBA"),
        (encode(Image.new("L", (96, 64)), "JPEG"), "seg.png is not a valid PNG or .npz label map"),
        (
            encode(Image.new("L", (96, 64)), "PNG")[:60],
            "seg.png is not a valid PNG or .npz label map",
        ),
        (encode_npz(regions=np.array([[None]])), "label map: .*allow_pickle=False"),
        (encode_npz(regions=np.zeros((64, 96))), "regions are float64"),
        (encode_npz(masks=np.zeros((64, 96), bool)), r"masks are bool \(64, 96\)"),
        (encode_npz(other=np.zeros(3)), "holds other. Name the array regions or masks"),
        (b"", "seg.png is not a valid PNG or .npz label map"),
    ],
)
def test_invalid_label_map_is_rejected_with_its_cause(content, message):
    with pytest.raises(ValueError, match=message):
        read_regions(content, (80, 80))


def test_smaller_mask_keeps_the_overlap():
    masks_MHW = np.zeros((4, 50, 100), bool)
    masks_MHW[0, :, :50] = True  # This mask is the left half.
    masks_MHW[1, 10:20, 10:20] = True  # This mask makes a hole in that half.
    masks_MHW[2, :, 40:60] = True  # This strip is smaller than the rest of that half.
    masks_MHW[3, 0, :2] = True  # This tiny mask takes its pixels and is then dropped.
    expected_HW = np.full((50, 100), 3)
    expected_HW[:, :40], expected_HW[10:20, 10:20], expected_HW[:, 40:60] = 0, 1, 2
    expected_HW[0, :2] = 3
    np.testing.assert_array_equal(convert_masks_to_regions(masks_MHW), expected_HW)
    equal_MHW = np.zeros((2, 1, 4), bool)
    equal_MHW[0, :, :3], equal_MHW[1, :, 1:] = True, True
    assert convert_masks_to_regions(equal_MHW).tolist() == [[0, 1, 1, 1]]
    assert convert_masks_to_regions(np.zeros((0, 2, 2), bool)).tolist() == [[0, 0], [0, 0]]


def test_randomly_overlapping_masks_give_valid_regions():
    rng = np.random.default_rng(0)
    for _ in range(20):
        masks_MHW = np.zeros((12, 30, 40), bool)
        for mask_HW in masks_MHW:
            (top, bottom), (left, right) = np.sort(rng.integers(0, 31, 2)), rng.integers(0, 41, 2)
            mask_HW[top:bottom, min(left, right) : max(left, right)] = True
        n = check_and_count_players(convert_masks_to_regions(masks_MHW), 30, 40)
        assert n <= 13


def test_label_map_in_a_tar_is_part_of_the_content_hash(tmp_path):
    pixels_HWC = np.random.default_rng(0).integers(0, 256, (64, 96, 3), np.uint8)
    image_bytes = encode(Image.fromarray(pixels_HWC), "PNG")
    content = encode(
        Image.fromarray(np.arange(96, dtype=np.uint8).reshape(8, 12).repeat(8, 0).repeat(8, 1)),
        "PNG",
    )
    members = {
        "a.png": content,
        "a.jpg": image_bytes,
        "a.cls": b"3",
        "b.jpg": image_bytes,
        "b.cls": b"3",
    }
    data = Shards(name="toy", shards=str(write_tar(tmp_path / "x.tar", members)))
    with_map, without_map = data.index()
    sample = data.read(with_map, ("png",))
    assert sample.encoded == image_bytes
    assert dict(sample.members) == {"png": content}
    assert sample.label == 3
    assert data.read(without_map, ("png",)).members == {}
    assert (
        data.read(without_map, ("png",)).content == data.read(without_map).content != sample.content
    )
    write_tar(tmp_path / "x.tar", members | {"a.png": content[:-1] + b"x"})
    assert data.read(next(iter(data.index())), ("png",)).content != sample.content


def test_label_maps_are_read_from_a_folder_and_missing_maps_are_named(tmp_path):
    content = encode(Image.fromarray(SQUARES_HW.astype(np.uint8)), "PNG")
    (tmp_path / "maps" / "n01").mkdir(parents=True)
    (tmp_path / "maps" / "n01" / "x.png").write_bytes(content)
    (tmp_path / "maps" / "y.npz").write_bytes(encode_npz(regions=SQUARES_HW))
    image_bytes = encode(Image.new("RGB", (90, 90)), "PNG")
    players = LabelMaps(folder=f"{tmp_path}/maps/")
    for key in ("n01/x", "y", "z"):
        sample = Sample(shard="s", key=key, encoded=image_bytes, label=None)
        view = View(build_view().image_CHW, PREPROCESSING, sample)
        if key != "z":
            assert np.array_equal(players(view), SQUARES_HW)
            continue
        with pytest.raises(ValueError, match=r"No label map .* Add z\.png, .* players\.folder"):
            players(view)
        with pytest.raises(ValueError, match=r"z has no member seg\.png\. .* players\.member"):
            LabelMaps(member="seg.png")(view)


def test_label_maps_need_a_sample_and_exactly_one_valid_source():
    assert (
        check_and_count_players(LabelMaps(member="seg.png")(build_blank_view(PREPROCESSING))) == 49
    )
    with pytest.raises(UsageError, match="Label maps only exist for the samples of a dataset"):
        LabelMaps(member="seg.png")(build_view())
    for settings in ({}, {"member": "a", "folder": "b"}):
        with pytest.raises(UsageError, match=r"players\.member .* or players\.folder"):
            LabelMaps(**settings)
    for folder in ("/nowhere/at/all", "what://ever"):
        with pytest.raises(UsageError, match=r"players\.folder: "):
            LabelMaps(folder=folder)(build_blank_view(PREPROCESSING))


@pytest.fixture
def sam(monkeypatch):
    """Replace Segment Anything by two fixed masks, and record each generator's settings."""
    loaded = []

    class Generator:
        def __init__(self, network, **settings):
            loaded.append(settings)

        def generate(self, pixels_HWC):
            assert pixels_HWC.shape == (64, 96, 3) and pixels_HWC.dtype == np.uint8
            column_HW = np.arange(96) + np.zeros((64, 1))
            return [{"segmentation": mask_HW} for mask_HW in (column_HW < 60, column_HW >= 50)]

    registry = dict.fromkeys(("vit_b", "vit_h"), lambda: torch.nn.Linear(2, 2))
    package = SimpleNamespace(sam_model_registry=registry, SamAutomaticMaskGenerator=Generator)
    monkeypatch.setitem(sys.modules, "segment_anything", package)
    return loaded


def test_segment_anything_masks_become_players(sam, tmp_path):
    torch.save(torch.nn.Linear(2, 2).state_dict(), tmp_path / "sam.pth")
    players = SegmentAnything(checkpoint=str(tmp_path / "sam.pth"))
    assert check_and_count_players(players(build_blank_view(PREPROCESSING))) == 49
    for _ in range(2):
        assert players(build_view())[0].bincount().tolist() == [50, 46]  # The smaller mask wins.
    # The generator is loaded only once.
    assert sam == [{"points_per_side": 32, "stability_score_thresh": 0.8}]
    assert get_component_name(players) == "sam_vit_h"


def test_segment_anything_names_a_missing_package_or_bad_checkpoint(sam, tmp_path, monkeypatch):
    players = SegmentAnything(checkpoint=f"{tmp_path}/sam.pth", network="vit_b")
    for view in (build_blank_view(PREPROCESSING), build_view()):
        with pytest.raises(
            UsageError, match=r"players\.checkpoint=.*sam\.pth: There is no such file"
        ):
            players(view)
    torch.save({"weight": torch.zeros(1)}, tmp_path / "sam.pth")
    with pytest.raises(UsageError, match=r"sam\.pth: The file holds no weights of vit_b"):
        players(build_view())
    monkeypatch.setitem(sys.modules, "segment_anything", None)
    with pytest.raises(UsageError, match=r"pip install 'pixel-quorum\[segment-anything\]'"):
        players(build_blank_view(PREPROCESSING))


MODEL = (
    *("model=timm", "model.name=test_efficientnet", "model.weights=random"),
    *("+model.kwargs.num_classes=10", "tracking=disabled"),
)


def encode_random_image(seed: int) -> bytes:
    return encode(Image.fromarray(build_view(160, 200, seed).pixels_HWC))


def list_tiles(page: str) -> list[dict]:
    """Return the gallery tiles of all images in a report."""
    return [
        item
        for image in read_inline_images(page)
        for view in image["views"]
        for item in view["items"]
    ]


def build_report(out) -> str:
    """Aggregate a run, and return the HTML of its report."""
    settings = aggregate.main.settings([f"out={out}", "tracking=disabled", "resamples=20"])
    aggregate.main.job(settings)
    return (out / "report" / "index.html").read_text()


@pytest.mark.slow
def test_run_supports_label_maps_with_varying_numbers_of_regions(tmp_path, shared_ray):
    members = {}
    for seed, key in enumerate("abcd"):
        members[f"{key}.jpg"] = encode_random_image(seed)
        stripes_HW = np.broadcast_to(np.arange(200) * (seed + 2) // 200, (160, 200))
        if key != "d":
            labels_HW = stripes_HW[:90] if key == "c" else stripes_HW
            members[f"{key}.seg.png"] = encode(Image.fromarray(labels_HW.astype(np.uint8)), "PNG")
    shard, out = write_tar(tmp_path / "x.tar", members), tmp_path / "run"
    run_job(
        *(
            "run",
            "report=false",
            "dataset.name=maps",
            f"dataset.shards={shard}",
            f"out={out}",
            *MODEL,
        ),
        *("players=label_maps", "methods=[moxi_insertion,random_0]", "cluster.threads=1"),
        *("max_failed=1", "cluster.actors=1", shared_ray),
    )
    rows = {(row["key"], row["method"]): row for row in RunDir(str(out), CURVES).read().to_pylist()}
    assert rows["a", "moxi_insertion"]["n_players"] == 2
    assert rows["b", "moxi_insertion"]["n_players"] == 3
    assert rows["b", "moxi_insertion"]["evaluations"] == 6
    assert {row["players"] for row in rows.values()} == {"label_maps(member=seg.png)"}
    for key, message in (
        ("c", "neither the image's own 160x200"),
        ("d", "d has no member seg.png"),
    ):
        assert rows[key, "random_0"]["status"] == "failed"
        assert message in rows[key, "random_0"]["error"]
    page = build_report(out)
    assert "not drawn" not in page
    # Two images are shown by methods, and one photograph beside its input.
    assert page.count("data:image/webp") == 4 + 2 * (1 + 2) + 2
    assert len(read_json_element(page, "regions")) == 2 and len(list_tiles(page)) == 2 * (1 + 2)


@pytest.mark.thorough
def test_report_shows_players_derived_from_a_heatmap(tmp_path):
    members = {f"{key}.jpg": encode_random_image(seed) for seed, key in enumerate("ab")}
    shard, out = write_tar(tmp_path / "x.tar", members), tmp_path / "run"
    settings = main_job.main.settings(
        [
            *("dataset.name=heat", f"dataset.shards={shard}", f"out={out}", *MODEL),
            *("players=saliency_groups", "players.size=25", "methods=[gradcam]"),
            "metrics=[regions]",
        ]
    )
    work = build(settings)
    build_checks(work).check_settings()
    tasks = (
        work.compute_rows(work.prepare_image(ref, work.expected_rows, {}), work.expected_rows, {})
        for ref in work.data.index()
    )
    rows = [row for rows in Engine(work.model).run(tasks, in_flight=2) for row in rows]
    assert {row["players"] for row in rows} == {"groups10x25(prior=grad_cam)"}
    write_parts(out, (rows, build_provenance(settings, work)))
    page = build_report(out)
    assert "not drawn" not in page and len(read_json_element(page, "regions")) == 2
    assert [item["objective"] for item in list_tiles(page)] == ["insertion", "deletion"] * 2
