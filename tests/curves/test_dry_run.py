"""The dry run rejects settings that would fail on every image, before the first image is read."""

from dataclasses import replace
from functools import partial

import pytest
from PIL import Image

from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.rollout import Rollout
from pixel_quorum.attribution.methods.undesirable import Undesirable
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.core.system.ray_token import read_ray_token
from pixel_quorum.curves.work import CurvesWork
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.studies.base.registry import build_checks
from pixel_quorum.studies.undesirable.work import MasksWork
from tests.support.files import encode, write_tar
from tests.support.games import build_moxi
from tests.support.one_image import assemble_work

METHODS = {"search": build_moxi("insertion"), "heat": GradCam(), "chance": Random()}


@pytest.fixture(scope="module")
def shards(tmp_path_factory) -> str:
    png = encode(Image.new("RGB", (40, 40)), "PNG")
    members = {"a.png": png, "a.json": b'{"label": 3, "source": "x"}'}
    return str(write_tar(tmp_path_factory.mktemp("checks") / "x.tar", members))


@pytest.fixture
def make_work(tiny_model, shards):
    return partial(
        assemble_work,
        data=Shards(name="x", shards=shards),
        model=tiny_model,
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods=METHODS,
    )


@pytest.fixture
def work(make_work) -> CurvesWork:
    return make_work()


class BrokenComponent:
    """A method or metric that always raises an error."""

    version, searches, objectives = 1, False, ("insertion",)

    def explain(self, game):
        yield from ()
        raise RuntimeError("not\nimplemented for BFloat16")

    def judge(self, attribution, objective, game):
        return self.explain(game)


def test_valid_settings_pass_the_dry_run(work):
    build_checks(work).check_settings()
    build_checks(replace(work, target=9)).check_settings()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (
            {"methods": {"mine": Rollout()}},
            "methods.mine: rollout: EfficientNet is not a supported plain",
        ),
        ({"methods": {"mine": BrokenComponent()}}, "methods.mine: .* not implemented for BFloat16"),
        ({"metric": BrokenComponent()}, "metrics.regions: .* not implemented"),
        ({"masking": TokenDrop()}, "masking: token_drop: EfficientNet is not a supported plain"),
        ({"curve_masking": TokenDrop()}, "curve_masking: token_drop: EfficientNet"),
        ({"players": PatchGrid(grid=161)}, "players.grid=161: .* too small"),
        ({"target": 10}, "target=10: The model has classes 0 to 9"),
    ],
)
def test_dry_run_names_the_failing_setting_in_one_line(change, message, make_work):
    with pytest.raises(UsageError, match=f"^{message}") as caught:
        build_checks(make_work(**change)).check_settings()
    assert "\n" not in str(caught.value)


def test_mask_work_rejects_an_unknown_target_class(tiny_model, shards):
    work = MasksWork(
        data=Shards(name="x", shards=shards),
        model=tiny_model,
        variants={"f_tc": Undesirable(cells=4)},
        greedy_grid=4,
        fingerprints={},
    )
    build_checks(work).check_settings()
    with pytest.raises(UsageError, match=r"^target=10: The model has no such class.* 0 to 9"):
        build_checks(replace(work, target=10)).check_settings()


def test_missing_label_field_is_rejected(work, shards):
    refs = list(work.data.index())

    def check_labels(label: str) -> None:
        data = Shards(name="x", shards=shards, label=label)
        build_checks(replace(work, data=data)).check_labels(refs)

    build_checks(work).check_labels(refs)
    check_labels("json.label")
    with pytest.raises(UsageError, match=r"json.nope: .*fields are label, source"):
        check_labels("json.nope")
    with pytest.raises(UsageError, match=r"set dataset\.class_names if the labels are class names"):
        check_labels("json.source")
    with pytest.raises(UsageError, match=r"dataset.label=cls: .*samples contain png, json"):
        build_checks(replace(work, target="label")).check_labels(refs)


def test_ray_token_file_is_made_readable_only_by_its_owner(tmp_path, monkeypatch):
    monkeypatch.setenv("RAY_AUTH_TOKEN_PATH", str(tmp_path / "token"))
    read_ray_token()
    (tmp_path / "token").write_text("secret")
    (tmp_path / "token").chmod(0o644)
    read_ray_token()
    assert (tmp_path / "token").stat().st_mode & 0o777 == 0o600
