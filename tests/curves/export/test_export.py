"""Test the export of maps: their values, their file names, and which maps are written again."""

import io
import json
from pathlib import Path

import matplotlib
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
import zarr
from PIL import Image

from pixel_quorum.analysis.projection import compute_input_coordinates, project_to_original
from pixel_quorum.analysis.report.image_reader import RunImageReader
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.core.system.file_names import escape_name, key_to_path, shard_to_name
from pixel_quorum.curves.export import export
from pixel_quorum.curves.export import maps as exported
from pixel_quorum.curves.export.sinks import FileSink
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.inference import players
from pixel_quorum.inference.players.label_transform import transform_label_map
from pixel_quorum.inference.players.regions import encode_regions
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

KEYS = ["a", "b/1", "b_1"]
GRID_HW = np.repeat(np.repeat([[0, 1], [2, 3]], 4, 0), 4, 1)


@pytest.fixture
def dataset(tmp_path) -> dict:
    """The settings of a dataset whose images have 12 x 20 pixels."""
    noise = np.random.default_rng(0).integers(0, 255, (12, 20, 3), dtype=np.uint8)
    encoded = encode(Image.fromarray(noise), "PNG")
    shards = [
        str(write_tar(tmp_path / f"{shard}.tar", {f"{key}.png": encoded for key in KEYS}))
        for shard in "st"
    ]
    return {"_target_": "pixel_quorum.data.shards.Shards", "name": "toy", "shards": shards}


def encode_random_heatmap(key: str) -> bytes:
    rng = np.random.default_rng([*key.encode()])
    return players.encode_heatmap(torch.from_numpy(rng.random((4, 4), np.float32) * 2 - 1))


def build_rows(
    fingerprint: str, method: str, objectives=("insertion",), keys=KEYS, **columns
) -> list[dict]:
    return [
        make_curve_row(key, fingerprint, method, objective=objective, shard=shard, content="x")
        | columns
        for shard in ("s.tar", "t.tar")
        for key in keys
        for objective in objectives
    ]


def build_heatmap_rows(fingerprint: str = "g", **columns) -> list[dict]:
    rows = build_rows(fingerprint, "gradcam", ("insertion", "deletion"), **columns)
    return [row | {"heat": encode_random_heatmap(row["key"])} for row in rows]


def describe_heatmaps(fingerprint: str, dataset: dict) -> dict:
    methods = {"gradcam": {"_target_": "pixel_quorum.attribution.methods.gradcam.GradCam"}}
    return make_provenance(fingerprint, "gradcam", dataset=dataset, methods=methods)


@pytest.fixture
def run(tmp_path, dataset) -> RunDir:
    """A run with insertion orders, one of which failed, and heatmaps for both objectives."""
    search_rows = build_rows("m", "moxi")
    search_rows[0] |= {"status": "failed", "error": "x", "order": None}
    parts = [
        (search_rows, make_provenance("m", "moxi", dataset=dataset)),
        (build_heatmap_rows(), describe_heatmaps("g", dataset)),
    ]
    return write_parts(tmp_path / "run", *parts)


def read_index(to: str):
    import pandas

    return pandas.read_parquet(f"{to}/index").set_index(["method", "shard", "key"]).sort_index()


def test_each_heatmap_gets_a_file_and_an_index_entry(run):
    result = export(run.out)
    assert (result.maps, result.written, result.failed) == (11, 11, 1)
    assert result.to == f"{run.out}/maps/heat_npy"
    index = read_index(result.to)
    assert len(index) == len(set(index.path)) == 11
    assert sum(index["size"]) == result.size
    assert index.loc[("gradcam", "s.tar", "b/1"), "path"] == "gradcam-g/s/b/1.npy"
    assert index.loc["gradcam"].objective.isna().all()
    assert set(index.loc["moxi"].objective) == {"insertion"}
    for (method, _, key), entry in index.iterrows():
        heat_HW = np.load(f"{result.to}/{entry.path}")
        assert heat_HW.dtype == np.float32
        if method == "gradcam":
            expected = np.load(io.BytesIO(encode_random_heatmap(key)))
            assert heat_HW.shape == (4, 4)
        else:
            order = make_curve_row(key, "m")["order"]
            expected = np.array([1, 2 / 3, 1 / 3, 0])[np.argsort(order)][GRID_HW]
        np.testing.assert_allclose(heat_HW, expected, atol=1e-6)


def test_enlarged_heatmaps_get_a_name_of_their_own(run):
    result = export(run.out, size="input", only=["gradcam"])
    assert result.to == f"{run.out}/maps/heat_npy_input"
    stored = Image.fromarray(np.load(io.BytesIO(encode_random_heatmap("a"))).astype(np.float32))
    expected_HW = np.asarray(stored.resize((8, 8), Image.Resampling.BILINEAR))
    np.testing.assert_allclose(np.load(f"{result.to}/gradcam-g/s/a.npy"), expected_HW, atol=1e-6)


def test_order_map_holds_ranks_and_minus_one_for_unpicked_players(tmp_path, dataset):
    truncated_rows = [row | {"order": [2, 0]} for row in build_rows("m", "moxi", keys=["a"])]
    run = write_parts(
        tmp_path / "run", (truncated_rows, make_provenance("m", "moxi", dataset=dataset))
    )
    maps = [*exported(run.out, "order")]
    assert [(item.shard, item.key, item.target) for item in maps] == [
        ("s.tar", "a", 1),
        ("t.tar", "a", 1),
    ]
    assert maps[0].values.dtype == np.int32
    assert np.array_equal(maps[0].values, np.array([1, -1, 0, -1])[GRID_HW])
    (heat, _) = exported(run.out)
    np.testing.assert_allclose(heat.values, np.array([2 / 3, 0, 1, 0])[GRID_HW], atol=1e-6)


def test_objectives_with_different_maps_get_separate_folders(tmp_path, dataset):
    differing = build_rows("m", "minus", ("insertion", "deletion"))
    for row in differing:
        is_ascending = row["objective"] == "insertion" or row["key"] != "b_1"
        row["order"] = [0, 1, 2, 3] if is_ascending else [3, 2, 1, 0]
    run = write_parts(tmp_path / "run", (differing, make_provenance("m", "minus", dataset=dataset)))
    result = export(run.out, "order")
    assert result.maps == 12
    paths = set(read_index(result.to).path)
    assert {"minus.insertion-m/s/b_1.npy", "minus.deletion-m/s/b_1.npy"} <= paths
    first, last = (
        np.load(f"{result.to}/minus.{objective}-m/s/b_1.npy")
        for objective in ("insertion", "deletion")
    )
    assert np.array_equal(first, 3 - last)


def test_folders_are_shared_by_metrics_but_not_by_models(tmp_path, dataset):
    def build_part(fingerprint: str, order: str, **columns) -> tuple:
        return (
            build_rows(fingerprint, "moxi", order_fingerprint=order, **columns),
            make_provenance(fingerprint, "moxi", dataset=dataset),
        )

    parts = [build_part("m1", "o1"), build_part("m2", "o1", curve_masking="blur")]
    run = write_parts(tmp_path / "run", *parts)
    assert {item.fingerprint for item in read_index(export(run.out).to).itertuples()} == {"m1"}
    two_model_run = write_parts(
        tmp_path / "other", *parts, build_part("m3", "o3", model="resnet18")
    )
    result = export(two_model_run.out)
    assert result.maps == 12
    assert {path.split("/")[0] for path in read_index(result.to).path} == {
        "moxi.insertion-o1",
        "moxi.insertion-o3",
    }


def test_repeated_export_writes_only_missing_or_recomputed_maps(tmp_path, run, dataset):
    result = export(run.out, only=["gradcam"])
    assert (result.maps, result.failed) == (6, 0)
    before = {path: (run.fs.created(path)) for path in run.fs.find(f"{result.to}/gradcam-g")}
    assert export(run.out, only=["gradcam"]).written == 0
    deleted_path = f"{result.to}/gradcam-g/t/a.npy"
    run.fs.rm(deleted_path)
    repeated = export(run.out)
    assert (repeated.maps, repeated.written) == (11, 6), "One map was deleted, and five are new."
    after = {path: (run.fs.created(path)) for path in run.fs.find(f"{result.to}/gradcam-g")}
    assert [path for path in before if before[path] != after[path]] == [
        f"{result.to}/gradcam-g/t/a.npy"
    ]
    for name in run.list_parts():
        run.remove(run.path("results", name))
    changed = [
        row | {"heat": encode_random_heatmap("new")}
        for row in build_heatmap_rows("g2", keys=["a", "z"])
    ]
    write_parts(run.out, (changed, describe_heatmaps("g2", dataset)))
    assert export(run.out).written == 4
    expected_HW = np.load(io.BytesIO(encode_random_heatmap("new")))
    assert np.array_equal(np.load(f"{result.to}/gradcam-g2/s/a.npy"), expected_HW)
    assert set(read_index(result.to).fingerprint) == {"g2"}
    assert {path.name for path in Path(result.to).glob("[!.]*")} == {"gradcam-g2", "index"}


@pytest.mark.parametrize("file_format", ["npy", "zarr"])
def test_map_is_deleted_when_its_recomputed_row_fails(run, dataset, file_format):
    result = export(run.out, format=file_format, only=["gradcam"])
    for name in run.list_parts():
        run.remove(run.path("results", name))
    changed = build_heatmap_rows("g2")
    for row in changed:
        row |= {"status": "failed", "heat": None} if row["key"] == "b_1" else {}
    write_parts(run.out, (changed, describe_heatmaps("g2", dataset)))
    repeated = export(run.out, format=file_format)
    assert (repeated.maps, repeated.written, repeated.failed) == (4, 4, 2)
    assert {key for _, _, key in read_index(result.to).index} == {"a", "b/1"}
    if file_format == "npy":
        assert not run.fs.exists(f"{result.to}/gradcam-g/s/b_1.npy")
    else:
        (path,) = Path(result.to).glob("*.zarr")
        assert list(zarr.open_group(path, mode="r")["key"][:]) == ["a", "b/1", "a", "b/1"]


def test_interrupted_export_resumes(run, monkeypatch):
    prepare = FileSink.prepare

    def prepare_or_interrupt(self, entry, values):
        if entry.shard == "t.tar" and entry.key == "b_1":
            raise KeyboardInterrupt
        return prepare(self, entry, values)

    with monkeypatch.context() as patched:
        patched.setattr("pixel_quorum.curves.export.sinks.FileSink.prepare", prepare_or_interrupt)
        with pytest.raises(KeyboardInterrupt):
            export(run.out, workers=1)
    n_written = len(read_index(f"{run.out}/maps/heat_npy"))
    assert 0 < n_written < 11
    result = export(run.out)
    assert (result.maps, result.written) == (11, 11 - n_written)


def test_zarr_maps_are_in_the_order_of_their_images_when_the_export_grows(
    run, dataset, monkeypatch
):
    monkeypatch.setattr("pixel_quorum.curves.export.zarr_groups.CHUNK_BYTES", 4 * 8 * 8 * 4)
    result = export(run.out, format="zarr", only=["gradcam"], size="input")
    group = zarr.open_group(f"{result.to}/gradcam-g.zarr", mode="r")
    assert group["heat"].shape == (6, 8, 8) and group["heat"].chunks == (4, 8, 8)

    def assert_array_is_correct(n_maps: int) -> None:
        group = zarr.open_group(f"{result.to}/gradcam-g.zarr", mode="r")
        images = [*zip(group["shard"][:], group["key"][:], strict=True)]
        assert len(images) == len(set(images)) == n_maps
        for heat_HW, (_, key) in zip(group["heat"][:], images, strict=True):
            expected = players.upsample_heatmap(
                players.decode_heatmap(encode_random_heatmap(key)), (8, 8)
            ).numpy()
            assert np.array_equal(heat_HW, expected)

    assert_array_is_correct(6)
    assert result.size == 6 * 8 * 8 * 4
    group = zarr.open_group(f"{result.to}/gradcam-g.zarr", mode="a")
    group["heat"].resize((9, 8, 8))  # A killed export leaves such unused slots.
    write_parts(run.out, (build_heatmap_rows(keys=["c"]), describe_heatmaps("g", dataset)))
    repeated = export(run.out, format="zarr", only=["gradcam"], size="input")
    assert (repeated.maps, repeated.written) == (8, 5), "The second shard moves up."
    assert_array_is_correct(8)
    slots = read_index(result.to).loc["gradcam"].place
    assert slots.tolist() == [*range(8)]
    run.fs.rm(f"{result.to}/gradcam-g.zarr", recursive=True)
    assert export(run.out, format="zarr", only=["gradcam"], size="input").written == 8
    assert_array_is_correct(8)


def test_overlay_blends_the_image_with_a_smoothed_heatmap(run, dataset):
    result = export(run.out, "overlay", "png", only=["moxi"])
    assert (result.maps, result.failed) == (5, 1)
    stored = StoredSettings.parse(make_provenance("m", "moxi", dataset=dataset))
    reader = RunImageReader(run, stored, ())
    reader.read("s.tar", "b/1")
    with Image.open(f"{result.to}/moxi.insertion-m/s/b/1.png") as image:
        assert image.mode == "RGB"
        colours_HWC = np.asarray(image) / 127.5 - reader.pixels_HWC
    scale_X3 = matplotlib.colormaps["turbo"](np.linspace(0, 1, 256))[:, :3]
    level_HW = np.abs(colours_HWC[:, :, None] - scale_X3).sum(3).argmin(2)
    first, *_, last = make_curve_row("b/1", "m")["order"]
    assert level_HW[first == GRID_HW].mean() > 180 and level_HW[last == GRID_HW].mean() < 80
    assert len(np.unique(level_HW)) > 12  # Without smoothing, there would be four levels.


def test_original_size_maps_mark_the_cropped_pixels(run):
    """Resizing 12 x 20 pixels to 8 x 13 and cropping to 8 x 8 keeps columns 3.08 to 15.38."""
    heat = {
        (item.method, item.shard, item.key): item.values for item in exported(run.out, size="image")
    }
    heat_HW = heat["moxi", "s.tar", "b_1"]
    assert heat_HW.shape == (12, 20)
    visible_columns = [*range(3, 15)]
    assert np.isfinite(heat_HW).all(0).nonzero()[0].tolist() == visible_columns
    assert np.isnan(heat_HW).all(0).sum() == 20 - len(visible_columns)
    values_N = np.array([1, 2 / 3, 1 / 3, 0])[np.argsort(make_curve_row("b_1", "m")["order"])]
    halves = np.array([values_N[:2], values_N[2:]])
    expected = halves[np.arange(12)[:, None] // 6, (np.array(visible_columns) >= 9).astype(int)]
    np.testing.assert_allclose(heat_HW[:, visible_columns], expected, atol=1e-6)
    result = export(run.out, "heat", "png", size="image", only=["moxi"])
    with Image.open(f"{result.to}/moxi.insertion-m/s/b_1.png") as image:
        levels, alpha = np.moveaxis(np.asarray(image), 2, 0)
    assert image.mode == "LA" and np.array_equal(alpha, 255 * np.isfinite(heat_HW))
    assert np.array_equal(levels, (np.nan_to_num(heat_HW) * 255).round())
    orders = {item.key: item.values for item in exported(run.out, "order", size="image")}
    assert np.array_equal(orders["b_1"] == -1, np.isnan(heat_HW))


@pytest.mark.parametrize("crop_mode", ["center", "squash", "border"])
@pytest.mark.parametrize("crop_pct", [1.0, 0.875, 0.71])
def test_input_coordinates_match_the_models_resize_and_crop(crop_mode, crop_pct):
    """Each original pixel must map to the input pixel that shows it, within half its size."""
    sizes = {(37, 50): (16, 16), (61, 24): (12, 20), (9, 9): (16, 16), (48, 48): (9, 13)}
    for original_size, input_size in sizes.items():
        overrides = {"input_size": [3, *input_size], "crop_pct": crop_pct, "crop_mode": crop_mode}
        number_HW = torch.arange(1, original_size[0] * original_size[1] + 1).view(original_size)
        shown_hw = transform_label_map(number_HW, PREPROCESSING | overrides).numpy()
        inside = shown_hw.nonzero()
        assert len(inside[0]) > 0.2 * shown_hw.size
        sources = np.divmod(shown_hw[inside] - 1, original_size[1])
        for coordinate_P, source, input_index in zip(
            compute_input_coordinates(json.dumps(PREPROCESSING | overrides), *original_size),
            sources,
            inside,
            strict=True,
        ):
            pixel_size = coordinate_P[1] - coordinate_P[0]
            assert np.abs(coordinate_P[source] - (input_index + 0.5)).max() <= pixel_size / 2 + 1e-6


def test_smooth_projection_interpolates_linearly():
    preprocessing = PREPROCESSING | {"input_size": [3, 4, 4]}
    ramp_hw = np.tile(np.arange(4, dtype=np.float32), (4, 1))
    projected_HW, is_visible_HW = project_to_original(ramp_hw, preprocessing, (8, 8), smooth=True)
    assert is_visible_HW.all()
    np.testing.assert_allclose(projected_HW[0], [0, 0.25, 0.75, 1.25, 1.75, 2.25, 2.75, 3])


def test_stored_regions_are_exported_without_the_dataset(tmp_path):
    regions_HW = np.arange(64).reshape(8, 8) % 4
    encoded_regions = encode_regions(torch.from_numpy(regions_HW))
    missing_dataset = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": "/nowhere/x.tar",
    }
    players = {"_target_": "pixel_quorum.inference.players.slico.Slico"}
    part = (
        build_rows("m", "moxi", regions=encoded_regions),
        make_provenance("m", "moxi", dataset=missing_dataset, players=players),
    )
    run = write_parts(tmp_path / "run", part)
    first = next(exported(run.out, "order"))
    assert np.array_equal(first.values, np.argsort(make_curve_row("a", "m")["order"])[regions_HW])
    with pytest.raises(UsageError, match=r"needs the run's images, but .*/nowhere/x.tar"):
        export(run.out, "overlay", "png")


def test_missing_image_is_reported_and_other_maps_are_written(tmp_path, dataset):
    rows = build_rows("m", "moxi", keys=["a", "gone"])
    run = write_parts(tmp_path / "run", (rows, make_provenance("m", "moxi", dataset=dataset)))
    result = export(run.out, "overlay", "png")
    assert result.maps == 2
    assert result.problems[0] == (
        "s.tar, gone: The shard s.tar no longer contains the image gone. If the images have moved, "
        "add shards=<path>."
    )
    with pytest.raises(
        RunError, match=r"2 heatmaps could not be drawn, .* error was: s\.tar, gone"
    ):
        run_job_inline("export", f"out={run.out}", "what=overlay", "format=png")


@pytest.mark.parametrize("file_format", ["npy", "zarr"])
def test_export_writes_and_resumes_in_a_remote_store(run, file_format):
    to = f"memory://exported-{file_format}"
    assert export(run.out, format=file_format, to=to, only=["gradcam"]).written == 6
    repeated = export(run.out, format=file_format, to=to, only=["gradcam"])
    assert (repeated.maps, repeated.written, repeated.to) == (6, 0, to)


def test_an_export_of_an_earlier_release_keeps_its_names(run):
    result = export(run.out, only=["gradcam"])
    new, old = (Path(result.to, "gradcam-g", "s", name) for name in ("b/1.npy", "b%2F1.npy"))
    new.rename(old)
    (index,) = [p for p in Path(result.to, "index").iterdir() if p.name.startswith("s.")]
    table = pq.read_table(index)
    paths = [path.replace("b/1", "b%2F1") for path in table["path"].to_pylist()]
    column_index = table.column_names.index("path")
    pq.write_table(table.set_column(column_index, "path", pa.array(paths)), index)
    assert export(run.out, only=["gradcam"]).written == 0 and not new.exists()


def test_file_names_are_valid_and_never_collide():
    keys = [
        "a/b",
        "a_b",
        "a b",
        "a%2Fb",
        "a~b",
        ".a",
        "a",
        "ä",
        "x" * 300,
        "x" * 301,
        "..",
        "",
        "%",
    ]
    names = [escape_name(key) for key in keys]
    assert len(set(names)) == len(keys)
    assert all(len(name.encode()) < 200 and "/" not in name and name[0] != "." for name in names)
    assert len({key_to_path(key) for key in keys}) == len(keys)
    assert (
        key_to_path("fox/IMG (1), ä") == "fox/IMG (1), ä"
        and key_to_path("../a:b") == "%2E%2E/a%3Ab"
    )
    assert escape_name("n01440764_10026") == "n01440764_10026" and escape_name("ä") == "ä"
    assert shard_to_name("x-000.tar") == "x-000" and shard_to_name("x") != shard_to_name("x.tar")


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        (
            ["what=overlay", "format=npy"],
            "format=npy: .* cannot store what=overlay. Use format=png",
        ),
        (["what=order", "format=png"], "Use format=npy or zarr"),
        (["what=maps"], "what=maps: The value must be one of heat, gain, order, overlay"),
        (["only=[grad_cam]"], "only: The run has no rows of grad_cam. Use one of gradcam"),
        (["out=/nowhere"], "has no rows. Run `pixel-quorum run` first"),
    ],
)
def test_invalid_settings_are_rejected_before_anything_is_written(run, overrides, message):
    with pytest.raises(UsageError, match=message):
        run_job_inline("export", f"out={run.out}", *overrides)
    assert not run.list_names("maps")


def test_missing_zarr_and_an_occupied_destination_are_rejected(run, tmp_path, monkeypatch):
    monkeypatch.setattr("pixel_quorum.curves.export_options.find_spec", lambda name: None)
    with pytest.raises(UsageError, match=r"pip install 'pixel-quorum\[zarr\]'"):
        export(run.out, format="zarr")
    to = str(tmp_path / "to")
    export(run.out, to=to)
    with pytest.raises(
        UsageError, match=r"contains the maps of .*what=heat\. Either choose another to="
    ):
        export(run.out, "order", to=to)


def test_job_prints_the_map_counts_and_the_destination(run, capsys):
    run_job_inline("export", f"out={run.out}", f"to={run.out}/x")
    failure_line, summary_line = capsys.readouterr().out.splitlines()
    assert failure_line == "1 heatmaps were left out, because their rows have failed."
    assert summary_line == f"11 heatmaps, 11 of them new, 0.0 MB: {run.out}/x"
