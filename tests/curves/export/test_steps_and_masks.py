"""The exported steps, pairs and masks equal those of a plain loop over the raw files."""

import io
import json
import pickle
import re
import shutil
from collections import Counter, defaultdict
from contextlib import chdir
from functools import cache
from itertools import combinations
from pathlib import Path

import duckdb
import numpy as np
import pandas as pd
import pyarrow.parquet as pq
import pytest
import torch
import webdataset
from PIL import ExifTags, Image, ImageOps
from torchvision import transforms

from pixel_quorum import compare_methods, load_comparison
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.curves.export import export, maps
from pixel_quorum.data.encoding import encode_npy
from pixel_quorum.errors import UsageError
from tests.docs.test_docs import DOCS, read_code_blocks
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.files import write_tar
from tests.support.oracle.networks import build_network
from tests.support.releases import unpack_release_with_old_intervals
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread", "without_report")]
SIDE, GRID, N_PATCHES = 24, 3, 9
MEAN, STD = [0.4, 0.6, 0.2], [0.229, 0.224, 0.225]
"""The mean has whole levels, so that no pixel of a PNG is rounded."""
CLASSES = ["=1+1", "fox", "owl"]
SIZES = {"wide": (90, 53), "tall": (41, 77), "turned": (70, 45), "../../small": (19, 14)}
OUT = "runs/mine"
MODEL = (
    *("model=module", f"model.name={__name__}.network", "label_check=skip"),
    f"model.preprocessing={{input_size:[3,{SIDE},{SIDE}],mean:{MEAN},std:{STD},crop_pct:0.75}}",
    "model.preprocessing.interpolation=bilinear",
)
DATA = ("dataset=photos.tar", "dataset.class_names=classes.txt", "dataset.class_outputs=label")
NORMALISE = transforms.Compose([transforms.ToTensor(), transforms.Normalize(MEAN, STD)])
TRANSFORM = transforms.Compose([transforms.Resize(32), transforms.CenterCrop(SIDE), NORMALISE])


def network():
    """Build a network whose patches interact strongly."""
    with torch.random.fork_rng():
        torch.manual_seed(1)
        module = build_network("perceptron", SIDE)
    module[1].weight.data *= 4
    module[-1].weight.data *= 4
    return module.eval()


@cache
def encode_photo(key):
    cells = np.random.default_rng([*key.encode()]).integers(0, 255, (5, 5, 3), np.uint8)
    exif, buffer = Image.Exif(), io.BytesIO()
    exif[ExifTags.Base.Orientation] = 6 if key == "turned" else 1
    Image.fromarray(cells).resize(SIZES[key]).save(buffer, "JPEG", exif=exif)
    return buffer.getvalue()


def open_photo(key):
    return ImageOps.exif_transpose(Image.open(io.BytesIO(encode_photo(key))))


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("exports")
    members = {}
    for number, key in enumerate(SIZES):
        members |= {f"{key}.jpg": encode_photo(key), f"{key}.cls": str(number % 3).encode()}
    write_tar(folder / "photos.tar", members)
    (folder / "classes.txt").write_text("\n".join(CLASSES))
    with chdir(folder):
        methods = "methods=[moxi_fast,saliency,banzhaf_pairs,pairwise]"
        arguments = (f"players.grid={GRID}", methods, "metrics=[regions,imputed]", "report=false")
        assert run_job_inline("run", *DATA, *MODEL, *arguments, f"out={OUT}") == 0
        for what in ("steps", "pairs"):
            assert run_job_inline("export", f"out={OUT}", f"what={what}") == 0
    return folder


@pytest.fixture(autouse=True)
def in_project(project, monkeypatch):
    monkeypatch.chdir(project)


@torch.no_grad()
def compute_probabilities(image_CHW):
    return cache(network)()(image_CHW[None])[0].double().softmax(0)


@cache
def play(key, objective, patches):
    """Return the prediction's probability, its log-odds with the sign of a gain, and its lead."""
    image_CHW = TRANSFORM(open_photo(key))
    target = compute_probabilities(image_CHW).argmax()
    is_visible_N = np.isin(np.arange(N_PATCHES), patches) == (objective == "insertion")
    visible_HW = np.kron(is_visible_N.reshape(GRID, GRID), np.ones((8, 8), np.float32))
    probability_K = compute_probabilities(image_CHW * torch.from_numpy(visible_HW))
    sign = 1 if objective == "insertion" else -1
    probability = probability_K[target]
    return float(probability), sign * float(probability.logit()), probability_K.argmax() == target


def compute_gain(key, objective, earlier, patch):
    return play(key, objective, (*earlier, patch))[1] - play(key, objective, tuple(earlier))[1]


def compute_banzhaf_interaction(key, first, second):
    others = [patch for patch in range(N_PATCHES) if patch not in (first, second)]
    sets = [rest for size in range(N_PATCHES - 1) for rest in combinations(others, size)]
    terms = {(first, second): 1, (first,): -1, (second,): -1, (): 1}
    return sum(
        sign * play(key, "insertion", tuple(sorted(rest + own)))[1]
        for rest in sets
        for own, sign in terms.items()
    ) / len(sets)


def read_orders(method):
    rows = pq.read_table(f"{OUT}/results").to_pylist()
    own = [row for row in rows if (row["method"], row["metric"]) == (method, "regions")]
    return {(row["key"], row["objective"]): row["order"] for row in own}


def read_index(result):
    assert not result.problems
    return list(pd.read_parquet(f"{result.to}/index").itertuples())


def locate_pixels(key):
    """Return the patch at each pixel of a photo, or -1 outside the crop."""
    width, height = open_photo(key).size
    resized = transforms.Resize(32)(open_photo(key)).size[::-1]
    row_H, column_W = (
        np.floor(((np.arange(n) + 0.5) * new / n - round((new - SIDE) / 2)) / 8).astype(int)
        for n, new in zip((height, width), resized, strict=True)
    )
    is_seen_HW = np.isin(row_H, range(GRID))[:, None] & np.isin(column_W, range(GRID))
    return np.where(is_seen_HW, GRID * row_H[:, None] + column_W, -1)


def test_steps_have_the_values_of_a_plain_loop_in_one_unit():
    steps = pd.read_parquet(f"{OUT}/steps")
    assert len(steps) == len(SIZES) * 4 * 2 * 2 * N_PATCHES
    for (key, objective, method), rows in steps.groupby(["key", "objective", "method"]):
        order = read_orders(method)[key, objective]
        own, imputed = (rows[rows.metric == name] for name in ("regions", "imputed"))
        assert (own.step.tolist(), own.patch.tolist()) == ([*range(1, 10)], order)
        gains = [compute_gain(key, objective, order[:i], x) for i, x in enumerate(order)]
        probabilities = [play(key, objective, tuple(order[:i]))[0] for i in own.step]
        assert own.gain.tolist() == pytest.approx(gains, abs=1e-3)
        assert own.probability.tolist() == pytest.approx(probabilities, abs=1e-4)
        if method == "moxi_fast":
            alone = [compute_gain(key, objective, [], patch) for patch in order]
            for part in own, imputed:
                assert part.own_value.tolist() == pytest.approx(alone, abs=1e-3)
                assert part.interaction.tolist() == pytest.approx(gains - np.array(alone), abs=1e-3)
        if method == "saliency":
            assert rows.interaction.isna().all() and imputed.gain.isna().all()
    assert steps.interaction.abs().max() > 0.5


def test_a_box_bounds_the_pixels_of_its_patch_in_the_upright_photo():
    steps = pd.read_parquet(f"{OUT}/steps").query("method == 'moxi_fast' and metric == 'regions'")
    for row in steps.itertuples():
        assert (row.image_width, row.image_height) == open_photo(row.key).size
        box = Image.fromarray(locate_pixels(row.key) == row.patch).getbbox()
        assert (row.box_left, row.box_top, row.box_right, row.box_bottom) == box
    pair = pd.read_parquet(f"{OUT}/pairs").query("key == 'turned'").iloc[13]
    for which in ("first", "second"):
        box = Image.fromarray(locate_pixels("turned") == pair[f"{which}_patch"]).getbbox()
        assert tuple(pair[f"{which}_{x}"] for x in ("left", "top", "right", "bottom")) == box


def test_a_pair_has_the_interaction_of_a_second_step_for_both_objectives():
    pairs = pd.read_parquet(f"{OUT}/pairs")
    assert Counter(pairs.method) == {"pairwise": 2 * 4 * 36, "banzhaf_pairs": 4 * 36}
    for row in pairs.query("method == 'pairwise'").itertuples():
        after, alone = (
            compute_gain(row.key, row.objective, earlier, row.second_patch)
            for earlier in ([row.first_patch], [])
        )
        assert row.interaction == pytest.approx(after - alone, abs=1e-3)


@pytest.mark.slow
def test_the_manuals_queries_give_the_values_of_a_plain_loop():
    (queries,) = read_code_blocks(DOCS / "exports.md", "sql")
    means, first_patches, strongest = (duckdb.sql(x).fetchall() for x in queries.split(";")[:3])
    interactions, firsts = defaultdict(list), defaultdict(list)
    for (key, objective), order in read_orders("moxi_fast").items():
        for i, patch in enumerate(order):
            after, alone = (compute_gain(key, objective, x, patch) for x in (order[:i], []))
            interactions[objective, i + 1].append(after - alone)
        if objective == "insertion":
            firsts[CLASSES[[*SIZES].index(key) % 3]].append(order[0])
    assert {row[1:3]: row[3] for row in means if row[0] == "moxi_fast"} == pytest.approx(
        {name: np.mean(values) for name, values in interactions.items()}, abs=1e-3
    )
    assert {row[1]: row[2] for row in first_patches if row[0] == "moxi_fast"} == {
        name: max(sorted(patches), key=patches.count) for name, patches in firsts.items()
    }
    pairs = {
        (key, *pair): compute_banzhaf_interaction(key, *pair)
        for key in SIZES
        for pair in combinations(range(N_PATCHES), 2)
    }
    expected = {x: pairs[x] for x in sorted(pairs, key=lambda x: -abs(pairs[x]))[:10]}
    assert {(key, i, j): x for key, _, i, j, x in strongest} == pytest.approx(expected, abs=1e-3)


def test_show_prints_the_values_of_the_tables(capsys):
    only = "only=[moxi_fast,banzhaf_pairs]"
    assert run_job_inline("show", f"out={OUT}", "key=tall", only, "dpi=20") == 0
    printed = re.sub(" +", " ", capsys.readouterr().out)
    steps = pd.read_parquet(f"{OUT}/steps").query("key == 'tall' and method == 'moxi_fast'")
    for x in steps.itertuples():
        values = " ".join(f"{value:+z.2f}" for value in (x.gain, x.own_value, x.interaction))
        assert f"{x.step} {x.patch} {values}" in printed
    pairs = pd.read_parquet(f"{OUT}/pairs").query("key == 'tall' and low.notna()")
    assert len(pairs) == 10
    for x in pairs.itertuples():
        assert f"{x.first_patch}, {x.second_patch} {x.interaction:+z.3f}" in printed


def sort_rows(table):
    names = ("fingerprint", "objective", "key", "step", "first_patch", "second_patch")
    return table.sort_by([(name, "ascending") for name in names if name in table.column_names])


def test_python_gets_the_exported_tables_with_the_names_of_the_scores():
    result = load_comparison(OUT)
    for name in ("steps", "pairs"):
        assert sort_rows(getattr(result, name)).equals(sort_rows(pq.read_table(f"{OUT}/{name}")))
    columns = ["key", "fingerprint", "objective", "method", "metric", "variant", "model"]
    steps, scores = (
        set(table.select([*columns, "class_name"]).to_pandas().itertuples(index=False))
        for table in (result.steps, result.scores)
    )
    assert steps == scores
    assert pickle.loads(pickle.dumps(load_comparison(OUT))).steps.equals(result.steps)


def test_an_export_of_one_method_replaces_only_its_files_of_a_table(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("pixel_quorum.curves.export.tables.MAX_BATCH_LENGTH", 100)
        patch.setattr("pixel_quorum.curves.export.table_files.BYTES_PER_FILE", 1)
        export(OUT, "steps", to=str(tmp_path))
    assert len(list(tmp_path.glob("*saliency*.parquet"))) > 2
    export(OUT, "steps", to=str(tmp_path), only=["saliency"])
    assert len(list(tmp_path.glob("*saliency*.parquet"))) == 2
    assert sort_rows(pq.read_table(tmp_path)).equals(sort_rows(pq.read_table(f"{OUT}/steps")))


@pytest.mark.parametrize(("top", "n_patches"), [(2, 2), ("34%", 4), (50, 9), ("flip", None)])
def test_a_mask_holds_the_first_patches_and_no_cropped_pixel(top, n_patches):
    result = export(OUT, "mask", top=top, only=["saliency"])
    masks = {(row.key, row.objective): row for row in read_index(result)}
    for (key, objective), order in read_orders("saliency").items():
        leads = [play(key, objective, tuple(order[:i]))[2] for i in range(N_PATCHES + 1)]
        flip = next((i for i, x in enumerate(leads) if x == (objective == "insertion")), None)
        if (count := n_patches or flip) is None:
            continue
        row = masks.pop((key, objective))
        mask_HW = np.asarray(Image.open(f"{result.to}/{row.path}"))
        assert np.array_equal(mask_HW, 255 * np.isin(locate_pixels(key), order[:count]))
        assert (row.n_patches, row.area) == (count, pytest.approx(count / N_PATCHES))
        sets = (order[:count], order, [])
        expected = [play(key, objective, tuple(sets[0]))[0]]
        expected += [play(key, "insertion", tuple(patches))[0] for patches in sets[1:]]
        found = [row.probability, row.confidence, row.blank_probability]
        assert found == pytest.approx(expected, abs=1e-4)
    assert not masks and result.maps + result.undecided == 2 * len(SIZES)
    assert export(OUT, "mask", top=top, only=["saliency"]).written == 0


def test_the_manuals_loops_reproduce_the_probabilities_and_read_the_tars():
    probabilities, samples = [], []
    loop, training = read_code_blocks(DOCS / "exports.md", "python")
    assert run_job_inline("export", f"out={OUT}", "what=masked") == 0
    namespace = {"model": network(), "transform": TRANSFORM}
    exec(loop, namespace | {"print": lambda _, *values: probabilities.append(values)})
    assert len(probabilities) > 16
    np.testing.assert_allclose(*np.transpose(probabilities), atol=1e-4)
    assert run_job_inline("export", f"out={OUT}", "what=mask", "top=10%", "format=tar") == 0
    exec(training, {"print": lambda *values: samples.append(values)})
    expected = []
    for number, key in enumerate(SIZES):
        mask_HW = locate_pixels(key) == read_orders("moxi_fast")[key, "insertion"][0]
        expected.append((open_photo(key).size, Image.fromarray(mask_HW).getbbox(), number % 3))
    assert sorted(samples) == sorted(expected)


@pytest.mark.parametrize(
    "settings",
    [
        ("players.grid=3", "masking=blur", "model.preprocessing.crop_mode=squash"),
        ("players.grid=3", "masking=black", "model.preprocessing.crop_mode=border"),
        ("players.grid=3", "metrics=[imputed]"),
        ("players=slico", "players.region_size=8", "masking=mean"),
    ],
)
def test_an_unrounded_masked_image_gives_the_indexs_probability(tmp_path, settings):
    methods = "methods=[moxi_fast,saliency]"
    assert run_job_inline("run", *DATA, *MODEL, methods, *settings, f"out={tmp_path}") == 0
    result = export(str(tmp_path), "masked", "npy", top=3)
    assert result.maps == 4 * len(SIZES)
    for row in read_index(result):
        pixels_HWC = np.load(f"{result.to}/{row.path}")
        image_CHW = transforms.CenterCrop(SIDE)(NORMALISE(pixels_HWC))
        probability = compute_probabilities(image_CHW)[row.target]
        assert float(probability) == pytest.approx(row.probability, abs=1e-4)
    steps = load_comparison(tmp_path).steps.to_pandas().query("step == 1")
    boxes = steps.set_index(["key", "method", "objective"]).filter(like="box_")
    for mask in maps(str(tmp_path), "mask", top=1):
        if mask.values.any() and min(mask.values.shape) > 32:
            box = tuple(boxes.loc[mask.key, mask.method, mask.objective])
            assert Image.fromarray(mask.values).getbbox() == box


def test_a_masked_image_at_the_original_size_keeps_the_photos_pixels():
    orders = read_orders("saliency")
    for masked in maps(OUT, "masked", size="image", top=2, only=["saliency"]):
        patch_HW = locate_pixels(masked.key)
        is_selected_HW = np.isin(patch_HW, orders[masked.key, masked.objective][:2])
        is_visible_HW = (is_selected_HW == (masked.objective == "insertion")) & (patch_HW >= 0)
        photo_HWC = np.asarray(open_photo(masked.key)) / 255
        expected_HWC = np.where(is_visible_HW[..., None], photo_HWC, MEAN)
        np.testing.assert_allclose(masked.values, expected_HWC, atol=1e-5)


def test_keys_stay_inside_the_export_and_names_are_no_formulas(tmp_path):
    result = export(OUT, "mask", top=1, only=["moxi_fast"], to=str(tmp_path / "a"))
    files = list(tmp_path.rglob("*.png"))
    assert len(files) == 8 and all(x.is_relative_to(result.to) for x in files)
    text = Path(result.to, "index.csv").read_text()
    assert ",'=1+1," in text and ",=1+1," not in text
    names = {row["key"]: row["class_name"] for row in parse_csv(text)}
    assert names == dict(zip(SIZES, [*CLASSES, CLASSES[0]], strict=True))


def test_an_export_of_one_method_replaces_only_its_tars(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("pixel_quorum.curves.export.tars.SAMPLES_PER_TAR", 3)
        export(OUT, "masked", "tar", top=2, to=str(tmp_path))
    assert len(list(tmp_path.glob("*.tar"))) == 16
    result = export(OUT, "masked", "tar", top=2, to=str(tmp_path), only=["saliency"])
    rows = read_index(result)
    assert {x.path for x in rows} == {x.name for x in tmp_path.glob("*.tar")}
    assert len(rows) == 32 and len(list(tmp_path.glob("*.tar"))) == 14
    for row in rows:
        with Path(tmp_path, row.path).open("rb") as stream:
            files = webdataset.tariterators.tar_file_expander([{"url": "", "stream": stream}])
            sample = list(webdataset.tariterators.group_by_keys(files))[row.place]
        assert json.loads(sample["json"])["key"] == row.key
        assert {name for name in sample if not name.startswith("__")} == {"png", "json", "cls"}
        image_CHW = TRANSFORM(Image.open(io.BytesIO(sample["png"])))
        probability = compute_probabilities(image_CHW)[row.target]
        assert float(probability) == pytest.approx(row.probability, abs=1e-4)


def test_a_short_order_ends_with_all_other_patches_and_steps_need_no_images(tmp_path, caplog):
    curve = {"fraction": [0, 0.25, 1], "probability": [0.1, 0.2, 0.9], "order": [2], "flip": 2}
    rows = [make_curve_row("a", "m", **curve), make_curve_row("b", "m", stride=2, flip=None)]
    run = write_parts(tmp_path, (rows, make_provenance("m")))
    result = export(run.out, "mask", "npy", size="input")
    (row,) = read_index(result)
    assert (row.n_patches, row.probability, result.undecided) == (4, pytest.approx(0.9), 1)
    assert np.load(f"{result.to}/{row.path}").all()
    steps = pq.read_table(export(run.out, "steps").to)
    assert steps["probability"].to_pylist() == [pytest.approx(0.2), *[None] * 4]
    assert steps["box_left"].null_count == 5 and "null for 2 images" in caplog.text
    with pytest.raises(UsageError, match="Add banzhaf_pairs or pairwise"):
        export(run.out, "pairs")


def test_rows_without_own_values_keep_their_interactions(tmp_path):
    stored = {"objective": "deletion", "interaction": [0, -1, 0.25, 2], "log_odds": [9, 8, 4, 3, 3]}
    run = write_parts(tmp_path, ([make_curve_row("a", "m", **stored)], make_provenance("m")))
    steps = pq.read_table(export(run.out, "steps").to).select(["gain", "own_value", "interaction"])
    assert [*steps.to_pydict().values()] == [[1, 4, 1, 0], [1, 1, 1.5, 2], [0, 3, -0.5, -2]]


@pytest.mark.parametrize(
    "changes",
    [
        {"input_size": [1, 8, 8], "mean": [0.4], "std": [0.3]},
        {"input_size": [5, 8, 8], "mean": [0.4] * 5, "std": [0.3] * 5},
        {"rgb_channels": [2, 1, 0], "mean": [0.2, 0.4, 0.6]},
        {"interpolation": "bilinear_no_antialias"},
    ],
)
def test_other_inputs_keep_their_colours_and_their_place(tmp_path, changes):
    colour_C = {1: [0.8], 5: [0, 0.2, 0.4, 0.6, 1]}.get(len(changes.get("std", ())), [1, 0.2, 0])
    array = encode_npy(np.full((32, 64, len(colour_C)), colour_C, np.float32))
    shard = str(write_tar(tmp_path / "s.tar", {"a.npy": array}))
    dataset = {"_target_": "pixel_quorum.data.shards.Shards", "name": "toy", "shards": shard}
    provenance = make_provenance("m", dataset=dataset) | {"preprocessing": PREPROCESSING | changes}
    run = write_parts(tmp_path / "run", ([make_curve_row("a", "m", order=[1])], provenance))
    (mask,), (masked,) = (maps(run.out, what, top=1) for what in ("mask", "masked"))
    assert Image.fromarray(mask.values).getbbox() == (32, 0, 48, 16)
    expected_HWC = np.full((8, 16, len(colour_C)), changes.get("mean", [0.5])[::-1])
    expected_HWC[:4, 8:12] = colour_C
    np.testing.assert_allclose(masked.values, expected_HWC, atol=1e-5)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        (["what=mask", "top=0"], "top=0: Give a number of patches"),
        (["what=mask", "top=0.1"], "a share of the area such as top=10%"),
        (["what=mask", "top=101%"], "top=101%: Give"),
        (["top=4"], "needs what=mask or what=masked"),
        (["what=steps", "format=png"], "Use format=parquet"),
        (["what=order", "format=png"], "use what=mask"),
    ],
)
def test_a_wrong_setting_is_refused_before_the_rows_are_read(settings, message):
    with pytest.raises(UsageError, match=message):
        run_job_inline("export", "out=nowhere", *settings)


def test_masks_that_the_rows_cannot_give_are_refused(tmp_path):
    settings = ("methods=[saliency]", "players.grid=2", f"out={tmp_path}")
    assert run_job_inline("run", *DATA, *MODEL, *settings, "masking=fgsm") == 0
    with pytest.raises(UsageError, match="cannot be drawn from an image alone"):
        export(str(tmp_path), "masked")
    shutil.rmtree(tmp_path)
    assert run_job_inline("run", *DATA, *MODEL, *settings, "metrics=[sparseness]") == 0
    with pytest.raises(UsageError, match="give a size such as top=4"):
        export(str(tmp_path), "mask")
    rows = read_index(export(str(tmp_path), "masked", top=1))
    assert rows and all(x.n_patches == 1 and np.isnan(x.probability) for x in rows)


def test_nothing_is_placed_in_original_images_that_a_transform_has_hidden(tmp_path, caplog):
    flipping = transforms.Compose([ImageOps.mirror, TRANSFORM])
    data = [(open_photo(key), 0) for key in ("wide", "tall")]
    settings = ["players.grid=3", "report=false", "tracking=disabled", "label_check=skip"]
    result = compare_methods(
        network(),
        data,
        methods=["random_0"],
        metrics=["regions"],
        out=tmp_path,
        transform=flipping,
        workers=0,
        settings=settings,
    )
    steps = result.steps
    assert steps["box_left"].null_count == steps["image_width"].null_count == len(steps) > 0
    assert "boxes are null" not in caplog.text
    with pytest.raises(UsageError, match="Add size=input"):
        export(str(tmp_path), "mask", top=4)
    assert export(str(tmp_path), "mask", top=4, size="input").maps == 4
    masked = export(str(tmp_path), "masked", top=4)
    for row in read_index(masked):
        image_CHW = NORMALISE(Image.open(f"{masked.to}/{row.path}"))
        probability = compute_probabilities(image_CHW)[row.target]
        assert float(probability) == pytest.approx(row.probability, abs=0.01)


def test_a_sweep_of_release_0_6_0_is_exported():
    with unpack_release_with_old_intervals("3525cdf3"):
        steps = load_comparison("sweep").steps.to_pandas()
        assert set(steps.metric) == {"regions"} and steps.masking.nunique() == 2
        assert steps.box_left.notna().all() and steps.interaction.notna().any()
        result = export("sweep", "masked", top=1)
        assert result.maps == len(steps.query("step == 1"))
        setups = {(row.players, row.masking) for row in read_index(result)}
        assert setups == set(zip(steps.players, steps.masking, strict=True))
        for row in read_index(result):
            image_CHW = 2 * transforms.ToTensor()(Image.open(f"{result.to}/{row.path}")) - 1
            probability = pets.network()(image_CHW[None]).softmax(1)[0, row.target]
            assert probability.item() == pytest.approx(row.probability, abs=0.01)
