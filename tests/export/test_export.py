"""Test the export of maps: their values, their file names, and which maps are written again."""

import json
from pathlib import Path
from threading import Thread

import matplotlib
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
import zarr
from PIL import Image

from jobs import export as job
from pipeline import players
from pipeline.errors import RunError, UsageError
from pipeline.export import export
from pipeline.export import maps as exported
from pipeline.export.file_names import escape_name, key_to_path, shard_to_name
from pipeline.export.index import IndexEntry, MapIndex
from pipeline.export.projection import compute_input_coordinates, project_to_original
from pipeline.export.sinks import FileSink, ZarrSink
from pipeline.export.write_errors import wrap_write_errors
from pipeline.players import png
from pipeline.players.label_transform import transform_label_map
from pipeline.report.image_reader import RunImageReader
from pipeline.storage import RunDir, Storage
from tests.support.files import encode, write_tar
from tests.support.synthetic import PREPROCESSING, curve, made, seal

KEYS = ["a", "b/1", "b_1"]
GRID_HW = np.repeat(np.repeat([[0, 1], [2, 3]], 4, 0), 4, 1)


@pytest.fixture
def data(tmp_path) -> dict:
    """Photographs of 12 x 20 pixels."""
    noise = np.random.default_rng(0).integers(0, 255, (12, 20, 3), dtype=np.uint8)
    picture = encode(Image.fromarray(noise), "PNG")
    shards = [
        str(write_tar(tmp_path / f"{shard}.tar", {f"{key}.png": picture for key in KEYS}))
        for shard in "st"
    ]
    return {"_target_": "pipeline.data.shards.Shards", "name": "toy", "shards": shards}


def cells(key: str) -> bytes:
    rng = np.random.default_rng([*key.encode()])
    return players.encode_heatmap(torch.from_numpy(rng.random((4, 4), np.float32) * 2 - 1))


def rows(fingerprint: str, method: str, objectives=("insertion",), keys=KEYS, **more) -> list[dict]:
    return [
        curve(key, fingerprint, method, objective=o, shard=shard, content="x") | more
        for shard in ("s.tar", "t.tar")
        for key in keys
        for o in objectives
    ]


def heated(fingerprint: str = "g", **more) -> list[dict]:
    both = rows(fingerprint, "gradcam", ("insertion", "deletion"), **more)
    return [row | {"heat": cells(row["key"])} for row in both]


@pytest.fixture
def run(tmp_path, data) -> RunDir:
    """An order for insertion, which has failed for one image, and heat that serves both curves."""
    search = rows("m", "moxi")
    search[0] |= {"status": "failed", "error": "x", "order": None}
    parts = [
        (search, made("m", "moxi", dataset=data)),
        (heated(), made("g", "gradcam", dataset=data)),
    ]
    return seal(tmp_path / "run", *parts)


def table(to: str):
    import pandas

    return pandas.read_parquet(f"{to}/index").set_index(["method", "shard", "key"]).sort_index()


def test_heat_of_every_image_and_method_is_a_file_and_a_row_of_the_index(run):
    found = export(run.out)
    assert (found.maps, found.written, found.failed) == (11, 11, 1)
    assert found.to == f"{run.out}/maps/heat_npy"
    listed = table(found.to)
    assert len(listed) == len(set(listed.path)) == 11
    assert sum(listed["size"]) == found.size
    assert listed.loc[("gradcam", "s.tar", "b/1"), "path"] == "gradcam/s/b/1.npy"
    assert listed.loc["gradcam"].objective.isna().all()
    assert set(listed.loc["moxi"].objective) == {"insertion"}
    for (method, _, key), entry in listed.iterrows():
        heat_HW = np.load(f"{found.to}/{entry.path}")
        assert heat_HW.dtype == np.float32 and heat_HW.shape == (8, 8)
        if method == "gradcam":
            expected = players.upsample_heatmap(players.decode_heatmap(cells(key)), (8, 8)).numpy()
        else:
            order = curve(key, "m")["order"]
            expected = np.array([1, 2 / 3, 1 / 3, 0])[np.argsort(order)][GRID_HW]
        np.testing.assert_allclose(heat_HW, expected, atol=1e-6)


def test_orders_are_places_and_minus_one_for_what_was_never_picked(tmp_path, data):
    short = [row | {"order": [2, 0]} for row in rows("m", "moxi", keys=["a"])]
    run = seal(tmp_path / "run", (short, made("m", "moxi", dataset=data)))
    found = [*exported(run.out, "order")]
    assert [(one.shard, one.key, one.target) for one in found] == [
        ("s.tar", "a", 1),
        ("t.tar", "a", 1),
    ]
    assert found[0].values.dtype == np.int32
    assert np.array_equal(found[0].values, np.array([1, -1, 0, -1])[GRID_HW])
    (heat, _) = exported(run.out)
    np.testing.assert_allclose(heat.values, np.array([2 / 3, 0, 1, 0])[GRID_HW], atol=1e-6)


def test_objectives_share_a_folder_only_where_all_their_maps_are_the_same(tmp_path, data):
    differing = rows("m", "minus", ("insertion", "deletion"))
    for row in differing:
        forth = row["objective"] == "insertion" or row["key"] != "b_1"
        row["order"] = [0, 1, 2, 3] if forth else [3, 2, 1, 0]
    run = seal(tmp_path / "run", (differing, made("m", "minus", dataset=data)))
    found = export(run.out, "order")
    assert found.maps == 12
    paths = set(table(found.to).path)
    assert {"minus.insertion/s/b_1.npy", "minus.deletion/s/b_1.npy"} <= paths
    first, last = (np.load(f"{found.to}/minus.{o}/s/b_1.npy") for o in ("insertion", "deletion"))
    assert np.array_equal(first, 3 - last)


def test_one_order_judged_twice_is_one_map_and_two_models_have_folders_of_their_own(tmp_path, data):
    def judged(fingerprint: str, order: str, **more) -> tuple:
        return (
            rows(fingerprint, "moxi", order_fingerprint=order, **more),
            made(fingerprint, "moxi", dataset=data),
        )

    parts = [judged("m1", "o1"), judged("m2", "o1", curve_masking="blur")]
    run = seal(tmp_path / "run", *parts)
    assert {one.fingerprint for one in table(export(run.out).to).itertuples()} == {"m1"}
    other = seal(tmp_path / "other", *parts, judged("m3", "o3", model="resnet18"))
    found = export(other.out)
    assert found.maps == 12
    assert {path.split("/")[0] for path in table(found.to).path} == {"moxi+timm", "moxi+resnet18"}


def test_the_same_command_writes_what_is_missing_or_was_computed_anew(tmp_path, run, data):
    found = export(run.out, only=["gradcam"])
    assert (found.maps, found.failed) == (6, 0)
    before = {path: (run.fs.created(path)) for path in run.fs.find(f"{found.to}/gradcam")}
    assert export(run.out, only=["gradcam"]).written == 0
    lost = f"{found.to}/gradcam/t/a.npy"
    run.fs.rm(lost)
    again = export(run.out)
    assert (again.maps, again.written) == (11, 6), "a lost one, and a method that is new"
    after = {path: (run.fs.created(path)) for path in run.fs.find(f"{found.to}/gradcam")}
    assert [path for path in before if before[path] != after[path]] == [
        f"{found.to}/gradcam/t/a.npy"
    ]
    for name in run.list_parts():
        run.remove(run.path("results", name))
    changed = [row | {"heat": cells("new")} for row in heated("g2", keys=["a", "z"])]
    seal(run.out, (changed, made("g2", "gradcam", dataset=data)))
    assert export(run.out).written == 4
    new = players.upsample_heatmap(players.decode_heatmap(cells("new")), (8, 8)).numpy()
    assert np.array_equal(np.load(f"{found.to}/gradcam/s/a.npy"), new)
    assert table(found.to).loc[("gradcam", "s.tar", "a"), "fingerprint"] == "g2"


@pytest.mark.parametrize("form", ["npy", "zarr"])
def test_the_map_of_a_row_that_fails_anew_goes(run, data, form):
    found = export(run.out, format=form, only=["gradcam"])
    for name in run.list_parts():
        run.remove(run.path("results", name))
    changed = heated("g2")
    for row in changed:
        row |= {"status": "failed", "heat": None} if row["key"] == "b_1" else {}
    seal(run.out, (changed, made("g2", "gradcam", dataset=data)))
    again = export(run.out, format=form)
    assert (again.maps, again.written, again.failed) == (4, 4, 2)
    assert {key for _, _, key in table(found.to).index} == {"a", "b/1"}
    if form == "npy":
        assert not run.fs.exists(f"{found.to}/gradcam/s/b_1.npy")
    else:
        group = zarr.open_group(f"{found.to}/gradcam.zarr", mode="r")
        assert sorted(group["key"][:]) == ["", "", "a", "a", "b/1", "b/1"]
        assert np.isnan(group["heat"][:][group["key"][:] == ""]).all()


def test_a_map_goes_only_when_others_of_its_chunk_are_written(tmp_path, monkeypatch):
    """A chunk is read, changed and written whole: whoever is slower would undo the other."""
    to = Storage(str(tmp_path))
    sink = ZarrSink(to, "heat", MapIndex(to, {"run": "r"}))
    entries = [
        IndexEntry(
            **dict.fromkeys(IndexEntry._fields) | {"shard": "s", "key": key, "path": "x.zarr"}
        )
        for key in "ab"
    ]
    sink.put(entries[0], np.ones((2, 2), np.float32))
    (there,) = sink.flush()
    remover = Thread(target=sink.remove, args=(there,))

    def slow(*given):
        remover.start()
        remover.join(0.3)
        assert remover.is_alive()
        return wrap_write_errors(*given)

    monkeypatch.setattr("pipeline.export.sinks.wrap_write_errors", slow)
    sink.put(entries[1], np.full((2, 2), 2, np.float32))
    sink.flush()
    remover.join()
    group = zarr.open_group(f"{tmp_path}/x.zarr", mode="r")
    assert list(group["key"][:]) == ["", "b"]
    assert np.isnan(group["heat"][0]).all() and (group["heat"][1] == 2).all()


def test_an_interrupted_export_goes_on_where_it_was(run, monkeypatch):
    put = FileSink.put

    def breaking(self, entry, values):
        if entry.shard == "t.tar" and entry.key == "b_1":
            raise KeyboardInterrupt
        return put(self, entry, values)

    with monkeypatch.context() as patched:
        patched.setattr("pipeline.export.sinks.FileSink.put", breaking)
        with pytest.raises(KeyboardInterrupt):
            export(run.out, workers=1)
    there = len(table(f"{run.out}/maps/heat_npy"))
    assert 0 < there < 11
    found = export(run.out)
    assert (found.maps, found.written) == (11, 11 - there)


def test_zarr_is_an_array_a_method_whose_maps_keep_their_places(run, data, monkeypatch):
    monkeypatch.setattr("pipeline.export.sinks.CHUNK_BYTES", 4 * 8 * 8 * 4)
    found = export(run.out, format="zarr", only=["gradcam"])
    group = zarr.open_group(f"{found.to}/gradcam.zarr", mode="r")
    assert group["heat"].shape == (6, 8, 8) and group["heat"].chunks == (4, 8, 8)

    def check(wanted: int) -> None:
        group = zarr.open_group(f"{found.to}/gradcam.zarr", mode="r")
        images = [*zip(group["shard"][:], group["key"][:], strict=True)]
        assert len(images) == len(set(images)) == wanted
        for heat_HW, (_, key) in zip(group["heat"][:], images, strict=True):
            expected = players.upsample_heatmap(players.decode_heatmap(cells(key)), (8, 8)).numpy()
            assert np.array_equal(heat_HW, expected)

    check(6)
    assert found.size == 6 * 8 * 8 * 4
    group = zarr.open_group(f"{found.to}/gradcam.zarr", mode="a")
    group["heat"].resize((9, 8, 8))  # as a killed export leaves it
    seal(run.out, (heated(keys=["c"]), made("g", "gradcam", dataset=data)))
    again = export(run.out, format="zarr", only=["gradcam"])
    assert (again.maps, again.written) == (8, 2)
    check(8)
    places = table(found.to).loc["gradcam"].place
    assert sorted(places) == [*range(8)] and places["s.tar", "c"] == 6
    run.fs.rm(f"{found.to}/gradcam.zarr", recursive=True)
    assert export(run.out, format="zarr", only=["gradcam"]).written == 8
    check(8)


def test_an_overlay_is_the_photograph_under_smooth_heat(run, data):
    found = export(run.out, "overlay", "png", only=["moxi"])
    assert (found.maps, found.failed) == (5, 1)
    photographs = RunImageReader("m", {"m": made("m", "moxi", dataset=data)}, ())
    photographs.read("s.tar", "b/1")
    with Image.open(f"{found.to}/moxi/s/b/1.png") as picture:
        assert picture.mode == "RGB"
        colours_HWC = np.asarray(picture) / 127.5 - photographs.pixels_HWC
    scale_X3 = matplotlib.colormaps["turbo"](np.linspace(0, 1, 256))[:, :3]
    level_HW = np.abs(colours_HWC[:, :, None] - scale_X3).sum(3).argmin(2)
    first, *_, last = curve("b/1", "m")["order"]
    assert level_HW[first == GRID_HW].mean() > 180 and level_HW[last == GRID_HW].mean() < 80
    assert len(np.unique(level_HW)) > 12  # and not four levels, one a player


def test_at_the_photographs_size_the_model_saw_the_middle_alone(run):
    """12 x 20 pixels, resized to 8 x 13 and cropped to 8 x 8: from column 3.08 to 15.38."""
    heat = {(one.method, one.shard, one.key): one.values for one in exported(run.out, size="image")}
    heat_HW = heat["moxi", "s.tar", "b_1"]
    assert heat_HW.shape == (12, 20)
    seen = [*range(3, 15)]
    assert np.isfinite(heat_HW).all(0).nonzero()[0].tolist() == seen
    assert np.isnan(heat_HW).all(0).sum() == 20 - len(seen)
    values_N = np.array([1, 2 / 3, 1 / 3, 0])[np.argsort(curve("b_1", "m")["order"])]
    halves = np.array([values_N[:2], values_N[2:]])
    expected = halves[np.arange(12)[:, None] // 6, (np.array(seen) >= 9).astype(int)]
    np.testing.assert_allclose(heat_HW[:, seen], expected, atol=1e-6)
    found = export(run.out, "heat", "png", size="image", only=["moxi"])
    with Image.open(f"{found.to}/moxi/s/b_1.png") as picture:
        levels, alpha = np.moveaxis(np.asarray(picture), 2, 0)
    assert picture.mode == "LA" and np.array_equal(alpha, 255 * np.isfinite(heat_HW))
    assert np.array_equal(levels, (np.nan_to_num(heat_HW) * 255).round())
    orders = {one.key: one.values for one in exported(run.out, "order", size="image")}
    assert np.array_equal(orders["b_1"] == -1, np.isnan(heat_HW))


@pytest.mark.parametrize("crop_mode", ["center", "squash", "border"])
@pytest.mark.parametrize("crop_pct", [1.0, 0.875, 0.71])
def test_resize_and_crop_are_undone_as_the_model_does_them(crop_mode, crop_pct):
    """The pixel of the photograph that one of the input shows lies there, to half of its size."""
    sizes = {(37, 50): (16, 16), (61, 24): (12, 20), (9, 9): (16, 16), (48, 48): (9, 13)}
    for own, seen in sizes.items():
        more = {"input_size": [3, *seen], "crop_pct": crop_pct, "crop_mode": crop_mode}
        number_HW = torch.arange(1, own[0] * own[1] + 1).view(own)
        shown_hw = transform_label_map(number_HW, PREPROCESSING | more).numpy()
        inside = shown_hw.nonzero()
        assert len(inside[0]) > 0.2 * shown_hw.size
        sources = np.divmod(shown_hw[inside] - 1, own[1])
        for place_P, source, at in zip(
            compute_input_coordinates(json.dumps(PREPROCESSING | more), *own),
            sources,
            inside,
            strict=True,
        ):
            pixel = place_P[1] - place_P[0]
            assert np.abs(place_P[source] - (at + 0.5)).max() <= pixel / 2 + 1e-6


def test_smooth_heat_is_linear_between_the_pixels_of_the_input():
    preprocessing = PREPROCESSING | {"input_size": [3, 4, 4]}
    ramp_hw = np.tile(np.arange(4, dtype=np.float32), (4, 1))
    found_HW, seen_HW = project_to_original(ramp_hw, preprocessing, (8, 8), smooth=True)
    assert seen_HW.all()
    np.testing.assert_allclose(found_HW[0], [0, 0.25, 0.75, 1.25, 1.75, 2.25, 2.75, 3])


def test_regions_that_a_row_keeps_need_no_photograph(tmp_path):
    regions_HW = np.arange(64).reshape(8, 8) % 4
    kept = png.encode_regions(torch.from_numpy(regions_HW))
    gone = {"_target_": "pipeline.data.shards.Shards", "name": "toy", "shards": "/nowhere/x.tar"}
    players = {"_target_": "pipeline.players.slico.Slico"}
    whole = (rows("m", "moxi", regions=kept), made("m", "moxi", dataset=gone, players=players))
    run = seal(tmp_path / "run", whole)
    first = next(exported(run.out, "order"))
    assert np.array_equal(first.values, np.argsort(curve("a", "m")["order"])[regions_HW])
    with pytest.raises(UsageError, match=r"needs the run's images, but .*/nowhere/x.tar"):
        export(run.out, "overlay", "png")


def test_an_image_that_is_gone_is_told_and_the_others_are_there(tmp_path, data):
    mine = rows("m", "moxi", keys=["a", "gone"])
    run = seal(tmp_path / "run", (mine, made("m", "moxi", dataset=data)))
    found = export(run.out, "overlay", "png")
    assert found.maps == 2
    assert found.problems[0] == (
        "s.tar, gone: The shard s.tar no longer contains the image gone. Restore the dataset that "
        "the run used."
    )
    with pytest.raises(RunError, match=r"2 maps could not be drawn, .* error was: s\.tar, gone"):
        job.main.job(job.main.settings([f"out={run.out}", "what=overlay", "format=png"]))


@pytest.mark.parametrize("form", ["npy", "zarr"])
def test_maps_go_to_any_store(run, form):
    to = f"memory://exported-{form}"
    assert export(run.out, format=form, to=to, only=["gradcam"]).written == 6
    again = export(run.out, format=form, to=to, only=["gradcam"])
    assert (again.maps, again.written, again.to) == (6, 0, to)


def test_an_export_of_an_earlier_release_keeps_its_names(run):
    found = export(run.out, only=["gradcam"])
    new, old = (Path(found.to, "gradcam", "s", name) for name in ("b/1.npy", "b%2F1.npy"))
    new.rename(old)
    (index,) = [p for p in Path(found.to, "index").iterdir() if p.name.startswith("s.")]
    table = pq.read_table(index)
    paths = [path.replace("b/1", "b%2F1") for path in table["path"].to_pylist()]
    at = table.column_names.index("path")
    pq.write_table(table.set_column(at, "path", pa.array(paths)), index)
    assert export(run.out, only=["gradcam"]).written == 0 and not new.exists()


def test_names_are_never_one_for_two():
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
    ("overrides", "said"),
    [
        (
            ["what=overlay", "format=npy"],
            "format=npy: .* cannot store what=overlay. Use format=png",
        ),
        (["what=order", "format=png"], "Use format=npy or zarr"),
        (["what=maps"], "what=maps: The value must be one of heat, order, overlay"),
        (["only=[grad_cam]"], "only: The run has no rows of grad_cam. Use one of gradcam"),
        (["out=/nowhere"], "has no rows. Run pixel-quorum evaluate first"),
    ],
)
def test_what_cannot_be_had_is_refused_at_once(run, overrides, said):
    with pytest.raises(UsageError, match=said):
        job.main.job(job.main.settings([f"out={run.out}", *overrides]))
    assert not run.list_names("maps")


def test_a_missing_zarr_and_a_folder_of_other_maps_are_refused(run, tmp_path, monkeypatch):
    monkeypatch.setattr("pipeline.export.api.find_spec", lambda name: None)
    with pytest.raises(UsageError, match=r"pip install 'pixel-quorum\[zarr\]'"):
        export(run.out, format="zarr")
    to = str(tmp_path / "to")
    export(run.out, to=to)
    with pytest.raises(
        UsageError, match=r"contains the maps of .*what=heat\. Either choose another to="
    ):
        export(run.out, "order", to=to)


def test_the_job_says_how_many_maps_there_are_and_where(run, capsys):
    job.main.job(job.main.settings([f"out={run.out}", f"to={run.out}/x"]))
    failed, told = capsys.readouterr().out.splitlines()
    assert failed == "1 maps were left out, because their rows have failed."
    assert told == f"11 maps, 11 of them new, 0.0 MB: {run.out}/x"
