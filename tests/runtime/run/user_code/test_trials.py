"""The user's code is judged by what it returns for a real image."""

import json
import shutil
import sys
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import nn
from torchvision.models import VisionTransformer

import pixel_quorum
from pixel_quorum import compare_methods, load_comparison
from pixel_quorum.api.references import compute_reference
from pixel_quorum.core.storage import Storage, open_rows
from pixel_quorum.core.storage.trials import compare_trials, read_trials
from pixel_quorum.core.storage.written_files import RECEIPT_FOLDERS
from pixel_quorum.curves.build import build
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models.library_patches import list_library_patches
from pixel_quorum.runtime.run.session import RunSession
from pixel_quorum.studies.base.registry import build_checks
from pixel_quorum.studies.base.work.samples import iter_spread_refs
from tests.support import paper
from tests.support import plain_curves as plain
from tests.support.commands import run_job_inline
from tests.support.processes import RAY_ENVIRONMENT, run_job

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
CODE = """
import multiprocessing, os, random, signal, subprocess, time
import numpy as np
import torch
from torch import nn

def read(name):
    return float(open(name).read())

def learned(model, images, targets):
    return read("method.txt") * images.std(1) * model(images).softmax(1).max()

def scored(heatmaps):
    return read("metric.txt") * heatmaps.max()

def network():
    activation = nn.Tanh() if read("network.txt") > 0 else nn.Softsign()
    return nn.Sequential(nn.Conv2d(3, 32, 8, 8), activation, nn.Flatten(), nn.Linear(512, 3))

def gradient(model, images, targets):
    return torch.autograd.grad(model(images.requires_grad_())[0, targets], images)[0]

def smooth(model, images, targets):
    return sum(gradient(model, images + torch.randn_like(images), targets) for _ in range(3))

def numpy_noise(model, images, targets):
    return np.random.rand(8, 8)

def python_noise(model, images, targets):
    return torch.tensor([random.random() for _ in range(16)])

def unseeded(model, images, targets):
    return np.random.default_rng().random((8, 8))

GENERATOR = np.random.default_rng(0)

def retrained(model, images, targets):
    return read("method.txt") * (1 + unseeded(model, images, targets))

def stateful(model, images, targets):
    return GENERATOR.random((8, 8))

def optimised(model, images, targets):
    mask = torch.rand(16, 1, 32, 32, requires_grad=True)
    optimiser = torch.optim.Adam([mask], 0.5)
    for _ in range(20):
        optimiser.zero_grad()
        model(images * mask.sin()).softmax(1)[:, targets].sum().backward()
        optimiser.step()
    return mask.mean(0) > 0.5

def sampled(model, images, targets):
    masks = torch.rand(64, 1, 32, 32) > 0.5
    return (model(images * masks)[:, targets, None, None] * masks).sum(0)

def projected(model, images, targets):
    return torch.linalg.svd(model[0](images)[0].flatten(1))[2][0]

def hooking(model, images, targets):
    print("called")
    model.register_forward_hook(lambda *_: None)
    return images.std(1)

def patching(model, images, targets):
    nn.Tanh.forward = lambda _, x: 3 * x + (x.tanh() - 3 * x).detach()
    return gradient(model, images, targets)

def with_children(model, images, targets, is_signalled=False):
    if is_signalled:  # A scheduler signals all processes of a job.
        os.kill(os.getpid(), signal.SIGTERM)
    forked = multiprocessing.get_context("fork").Process(target=time.sleep, args=[20])
    forked.start(), forked.terminate(), forked.join()
    (started := subprocess.Popen(["sleep", "20"])).terminate()
    assert forked.exitcode == started.wait() == -signal.SIGTERM
    return images.std(1)

def network_with_children():
    with_children(None, torch.zeros(1, 2), None)
    return network()

def crashing(model, images, targets):
    os._exit(1)

def hanging(model, images, targets):
    time.sleep(1000)

def failing(model, images, targets):
    print("last words")
    return 1 / 0

def empty(model, images, targets):
    return torch.zeros(4, 4)
"""
OWN_NETWORK = ("model.name=trial_code.network", "model.weights=null")
LEARNED = ("methods=[trial_code.py:learned,saliency]", "metrics=[regions,trial_code.py:scored]")
INPUTS = list(map(plain.TRANSFORM, plain.draw_images()))


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    paper.create_project(2)
    Path("trial_code.py").write_text(CODE)
    for name in ("method", "metric", "network"):
        Path(f"{name}.txt").write_text("1")
    yield
    sys.modules.pop("trial_code", None)


def run(*arguments, out="run"):
    """Return the value and the time of each row. A method that has run again has another time."""
    paper.run(*arguments, f"out={out}")
    sys.modules.pop("trial_code", None)  # A new process would import it again.
    rows = pq.read_table(f"{out}/results").to_pylist()
    keys = [(row["method"], row["judge"], row["key"], row["objective"]) for row in rows]
    assert len(set(keys)) == len(rows)
    return tuple(
        dict(zip(keys, [row[x] for row in rows], strict=True)) for x in ("value", "seconds")
    )


def straight_through(self, x):
    return x + (x.tanh() - x).detach()


def build_smooth_network():
    network = nn.Sequential(nn.Conv2d(3, 8, 4, 4), nn.Tanh(), nn.Flatten(), nn.Linear(512, 3))
    network[0].weight.data *= 20
    return network


def gradient(model, images, targets):
    output = model(images.requires_grad_()).gather(1, targets[:, None])
    return torch.autograd.grad(output, images)[0]


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    ("changed", "n_recomputed"),
    [
        ("method", 8),
        pytest.param("metric", 8, marks=pytest.mark.thorough),
        pytest.param("network", 16, marks=pytest.mark.thorough),
    ],
)
def test_changed_file_replaces_only_its_rows_until_it_is_restored(changed, n_recomputed):
    before = run(*OWN_NETWORK, *LEARNED)
    Path(f"{changed}.txt").write_text("-1")
    values, times = run(*OWN_NETWORK, *LEARNED)
    assert values == pytest.approx(run(*OWN_NETWORK, *LEARNED, out="fresh")[0], abs=1e-6)
    assert sum(times[key] != before[1][key] for key in times) == n_recomputed
    assert bool(load_comparison("run").edits) == (changed != "metric")
    Path(f"{changed}.txt").write_text("1")
    assert run(*OWN_NETWORK, *LEARNED) == before


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("changed", ["method", "network"])
def test_rows_without_a_trial_are_compared_with_the_code(changed):
    before = run(*OWN_NETWORK, LEARNED[0])
    shutil.rmtree("run/code")
    assert run(*OWN_NETWORK, LEARNED[0]) == before
    shutil.rmtree("run/code")
    Path(f"{changed}.txt").write_text("-1")
    fresh = run(*OWN_NETWORK, LEARNED[0], out="fresh")[0]
    assert run(*OWN_NETWORK, LEARNED[0])[0] == pytest.approx(fresh, abs=1e-6)


@pytest.mark.slow
def test_unchanged_functions_keep_their_rows_under_other_numbers_of_threads():
    names = "gradient smooth numpy_noise python_noise optimised sampled projected empty"
    methods = f"methods=[{','.join(f'trial_code.py:{x}' for x in names.split())}]"
    first = run(*OWN_NETWORK, methods)
    for threads in (2, 3, 1):
        torch.set_num_threads(threads)
        assert run(*OWN_NETWORK, methods) == first


@pytest.mark.thorough
def test_rows_of_a_function_that_cannot_be_checked_are_computed_again():
    methods = "methods=[trial_code.py:retrained,trial_code.py:stateful,trial_code.py:unseeded]"
    arguments = (methods, "methods.unseeded.code_version=1")
    _, before = run(*arguments)
    Path("method.txt").write_text("-1")
    _, times = run(*arguments)
    assert {key[0] for key in times if times[key] == before[key]} == {"unseeded"}
    assert read_scores("run", "retrained").max() < 0


@pytest.mark.slow
def test_trial_depends_on_the_code_but_not_on_the_slice_or_the_limit():
    def make_trial(out, *selection):
        run("methods=[trial_code.py:learned]", *selection, out=out)
        return next(iter(read_trials(Storage(out)).values()))

    trial = make_trial("first", "dataset.slice=0/2")
    assert make_trial("second", "dataset.slice=1/2") == trial
    assert make_trial("drawn", "dataset.limit=1", "dataset.seed=0") == trial
    Path("method.txt").write_text("1.00001")
    assert compare_trials(trial, make_trial("rounded")) == "same"
    Path("method.txt").write_text("1.01")
    edited = make_trial("edited")
    assert compare_trials(trial, edited) == "different"
    assert compare_trials(trial, replace(edited, environment={})) == "doubtful"
    upgraded = replace(edited, environment={**edited.environment, "torch": "9.0"})
    assert compare_trials(trial, upgraded) == "doubtful"
    doubled = replace(upgraded, values=[2 * value for value in trial.values])
    assert compare_trials(trial, doubled) == "different"
    assert compare_trials(trial, replace(edited, image="other")) == "unknown"


@pytest.mark.thorough
def test_declared_version_keeps_the_rows():
    before = run(*LEARNED, "methods.learned.code_version=1")
    Path("method.txt").write_text("-1")
    assert run(*LEARNED, "methods.learned.code_version=1") == before


@pytest.mark.slow
def test_repeat_calls_a_function_once_and_a_declared_version_never(capsys):
    for version, n_calls in [("null", 1), ("1", 0)]:
        for _ in range(2):
            capsys.readouterr()
            run("methods=[trial_code.py:hooking]", f"methods.hooking.code_version={version}")
        assert capsys.readouterr().out.count("called") == n_calls


@pytest.mark.slow
def test_repeat_calls_a_function_once_although_it_also_groups_the_players(capsys):
    settings = [word for word in paper.SETTINGS if not word.startswith("players")]
    settings += ["model.weights=first.pth", "methods=[trial_code.py:hooking]", "out=run"]
    settings += ["players=saliency_groups", "players.cells=4", "players.prior=${methods.hooking}"]
    for _ in range(2):
        capsys.readouterr()
        assert run_job_inline("run", "report=false", *settings) == 0
    assert capsys.readouterr().out.count("called") == 1

    work = build(main_job.main.settings(settings))
    *_, network = build_checks(work).iter_trial_subjects()
    assert network.role == "network"
    build_checks(work).read_trial_image(next(iter_spread_refs(work.data, 1)), network)
    assert "called" not in capsys.readouterr().out, "The driver would have run the function."


@pytest.mark.thorough
def test_undone_edit_restores_its_rows_although_the_last_digits_differ():
    before = run(LEARNED[0])
    Path("method.txt").write_text("-1")
    assert run(LEARNED[0]) != before
    Path("method.txt").write_text("1.00001")
    assert run(LEARNED[0]) == before


@pytest.mark.thorough
def test_task_keeps_the_rows_that_another_has_stored_since_its_trial(monkeypatch):
    lock = RunSession.lock_run_directory

    def lock_after_other_task(*arguments):
        monkeypatch.setattr(RunSession, "lock_run_directory", lock)
        Path("method.txt").write_text("1.00001")
        run(LEARNED[0], "dataset.slice=1/2")
        lock(*arguments)

    monkeypatch.setattr(RunSession, "lock_run_directory", lock_after_other_task)
    assert len(run(LEARNED[0], "dataset.slice=0/2")[0]) == 2 * 2 * 2


def run_on_ray(*arguments):
    settings = (*paper.SETTINGS, *OWN_NETWORK, "cluster.actors=1", "tracking=disabled", "out=run")
    job = run_job("run", "report=false", *settings, *arguments, cwd=Path.cwd(), check=False)
    return job.returncode, job.stdout + job.stderr


def read_scores(out, method):
    rows = pq.read_table(f"{out}/results", filters=[("method", "=", method)]).sort_by("key")
    return np.array(rows["scores"].to_pylist())


@pytest.mark.thorough
@pytest.mark.parametrize("actors", [0, pytest.param(1, marks=pytest.mark.slow)])
@pytest.mark.parametrize("version", ["1", "null"])
def test_patch_inside_a_function_reaches_no_other_method(version, actors, request):
    methods = "methods=[trial_code.py:patching,trial_code.py:gradient,input_x_gradient]"
    arguments, original = (methods, f"methods.patching.code_version={version}"), nn.Tanh.forward
    if actors:
        request.getfixturevalue("forked_processes")
        status, output = run_on_ray(*arguments)
        assert status == 0, output
    else:
        run(*OWN_NETWORK, *arguments)
    assert nn.Tanh.forward is original
    run(*OWN_NETWORK, "methods=[trial_code.py:gradient,input_x_gradient]", out="fresh")
    for method in ("gradient", "input_x_gradient"):
        assert read_scores("run", method) == pytest.approx(read_scores("fresh", method), abs=1e-6)
    assert read_scores("run", "patching") != pytest.approx(read_scores("run", "gradient"), rel=0.1)


def test_patch_of_the_first_call_holds_in_all_later_calls_of_its_function():
    seen = []

    def patch_once(model, images, targets):
        if not seen:
            torch.Tensor.tanh = lambda x: x
        seen.append(float(torch.ones(1).tanh()))
        return images.std(1)

    pixel_quorum.explain(
        plain.build_cnn(), torch.stack(INPUTS), method=patch_once, grid=4, output="softmax"
    )
    assert len(seen) > 1 and set(seen) == {1}
    assert float(torch.ones(1).tanh()) == pytest.approx(0.7616, abs=1e-4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "expected_status", "phrases"),
    [
        ("crashing", 1, ["lost during its trial"]),
        ("hanging", 1, ["Trying methods.hanging", "image_deadline_s=2"]),
        ("failing", 2, ["worker: last words", "ZeroDivisionError", "trial_code.py, line"]),
    ],
)
def test_failed_trial_on_a_worker_names_its_cause(name, expected_status, phrases, forked_processes):
    deadline = ["cluster.image_deadline_s=2"] * (name == "hanging")
    status, output = run_on_ray(f"methods=[trial_code.py:{name}]", *deadline)
    assert status == expected_status and f"error: methods.{name}" in output, output
    assert all(phrase in output for phrase in phrases), output


@pytest.mark.thorough
def test_function_can_terminate_its_children():
    run("methods=[trial_code.py:with_children]")


@pytest.mark.slow
def test_function_can_terminate_its_children_in_an_embedded_ray():
    status, output = run_on_ray(
        "methods=[trial_code.py:with_children]", "methods.with_children.is_signalled=true"
    )
    assert status == 0, output


@pytest.mark.slow
def test_builder_of_the_network_can_terminate_its_children_in_an_embedded_ray():
    status, output = run_on_ray("methods=[random_0]", "model.name=trial_code.network_with_children")
    assert status == 0, output


@pytest.mark.thorough
def test_changed_file_is_noticed_once_a_function_has_become_repeatable():
    before, record = run(*LEARNED), Path("run/code/trials.json")
    trials = json.loads(record.read_text())
    record.write_text(json.dumps({key: x | {"is_repeatable": False} for key, x in trials.items()}))
    assert run(*LEARNED) == before
    Path("method.txt").write_text("-1")
    assert run(*LEARNED)[0] != before[0]


@pytest.mark.thorough
def test_other_result_under_another_pytorch_replaces_the_rows():
    before, record = run(*LEARNED), Path("run/code/trials.json")
    trials = json.loads(record.read_text())
    for trial in trials.values():
        trial["environment"]["torch"] = "2.0"
    record.write_text(json.dumps(trials))
    Path("method.txt").write_text("-1")
    assert run(*LEARNED)[0] == pytest.approx(run(*LEARNED, out="fresh")[0]) != before[0]


@pytest.mark.slow
def test_regression_check_stops_if_the_method_has_changed():
    run(*LEARNED)
    paper.promote()
    assert paper.check("first.pth")[0] == 0
    Path("method.txt").write_text("-1")
    with pytest.raises(UsageError, match=r"methods\.learned.*has changed"):
        paper.check("second.pth")


@pytest.mark.thorough
def test_another_pytorch_excuses_only_a_small_change_of_the_method(capsys):
    run(*LEARNED)
    record = Path("run/code/trials.json")
    trials = json.loads(record.read_text())
    for trial in trials.values():
        trial["environment"]["torch"] = "2.0"
    record.write_text(json.dumps(trials))
    paper.promote()
    Path("method.txt").write_text("1.05")
    paper.check("first.pth")
    assert "version of PyTorch may be the cause" in capsys.readouterr().out
    Path("method.txt").write_text("-1")
    with pytest.raises(UsageError, match=r"methods\.learned.*has changed"):
        paper.check("second.pth")


def test_function_sees_only_real_targets_and_an_order_is_refused():
    network = plain.build_cnn()
    network[-1].bias.data[0] = -30

    def search(model, images, targets):
        assert targets[0] != 0
        return torch.randperm(16)

    with pytest.raises(UsageError, match="may be an order of patches"):
        plain.compare(network, INPUTS, "run", methods=[search])


@pytest.mark.slow
def test_own_network_has_its_true_cost_and_no_sanity():
    network = plain.build_cnn()

    def built_once(model, images, targets):
        return gradient(network, images, targets)

    def rebuilt(model, images, targets):
        (twin := plain.build_cnn()).load_state_dict(model.state_dict())
        return gradient(twin, images, targets)

    rows = plain.compare(network, INPUTS, "run", methods=[built_once, rebuilt]).rows
    assert set(rows["evaluations"].to_pylist()) == {1}
    with pytest.raises(UsageError, match=r"built_once.*sanity"):
        plain.compare(network, INPUTS, "run", methods=[rebuilt, built_once], metrics=["sanity"])


@pytest.mark.thorough
def test_function_with_its_own_classifier_is_refused_for_any_other_weights():
    network, retrained = plain.build_cnn(), plain.build_cnn()
    retrained[-1].weight.data *= -1

    def built_once(model, images, targets):
        return gradient(network, images, targets)

    with pytest.raises(UsageError, match=r"built_once.*other weights"):
        plain.compare(retrained, INPUTS, "run", methods=[built_once])
    assert plain.compare(network, INPUTS, "run", methods=[built_once]).rows.num_rows


@pytest.mark.thorough
def test_learned_explainer_is_refused_for_a_second_model_and_in_a_regression_check():
    Path("learned.py").write_text(
        "from torch import nn\n"
        "EXPLAINER = nn.Sequential(nn.Conv2d(3, 4, 1), nn.Conv2d(4, 1, 1))\n"
        "def ours(model, images, targets):\n    return EXPLAINER(images)\n"
    )
    run("methods=[learned.py:ours]")
    paper.promote()
    with pytest.raises(UsageError, match="rows for another model"):
        run("methods=[learned.py:ours]", "model.weights=second.pth")
    with pytest.raises(UsageError, match="would not explain this checkpoint"):
        paper.check("second.pth")


@pytest.mark.slow
@pytest.mark.parametrize("asks_itself", [False, True])
def test_network_that_hooks_a_tensor_is_scored(asks_itself):
    class Recording(nn.Sequential):
        def forward(self, x):
            self.features = [self[0](x.requires_grad_() if asks_itself else x)]
            self.features[0].register_hook(lambda slope: None)
            return nn.Sequential(*list(self)[1:])(self.features[0])

    network = Recording(*plain.build_cnn())
    result = plain.compare(network, INPUTS, "run", methods=[gradient])
    plain.assert_plain_aucs(result, plain.build_cnn(), INPUTS)
    plain.compare(network, INPUTS, "run", methods=["gradcam", "moxi_fast"], metrics=["sanity"])


def test_other_error_of_a_network_is_not_blamed_on_the_image():
    class Broken(nn.Sequential):
        def forward(self, x):
            return self.original_forward(x)

    with pytest.raises(UsageError, match=r"raised AttributeError in .*test_trials"):
        plain.compare(Broken(*plain.build_cnn()), INPUTS, "run")


@pytest.mark.thorough
@pytest.mark.parametrize("changes_gradient", [False, True])
def test_lasting_patch_is_refused_if_it_changes_the_baselines(changes_gradient, monkeypatch):
    patch = straight_through if changes_gradient else lambda _, x: x.tanh()
    network = (f"model.name={__name__}.build_smooth_network", "model.weights=null")
    monkeypatch.setattr(nn.Tanh, "forward", patch)
    with pytest.raises(UsageError, match="A patch of Tanh") if changes_gradient else nullcontext():
        run(*network, "methods=[trial_code.py:gradient,input_x_gradient]")
    assert bool(list(Path("run").rglob("*.parquet"))) != changes_gradient
    assert run(*network, "methods=[trial_code.py:gradient]")[0]


def list_as_patched():
    """Record all orders as falsified, as version 0.5 did with a warning."""
    orders = pq.read_table("run/results")["order_fingerprint"].unique().to_pylist()
    for folder in RECEIPT_FOLDERS:  # That version kept no receipts.
        shutil.rmtree(f"run/{folder}", ignore_errors=True)
    Path("run/code").mkdir(exist_ok=True)
    Path("run/code/patched-orders.json").write_text(json.dumps(orders))


@pytest.mark.thorough
def test_finished_run_computes_rows_again_that_are_listed_as_patched(monkeypatch):
    # Other tests may have imported libraries that replace functions of PyTorch for good.
    monkeypatch.setattr("pixel_quorum.models.library_patches.NAMESPACES", ())
    model = ("model=timm", "model.name=test_resnet", "model.weights=random", "players=patch2")
    arguments = ("photos", *model, "label_check=skip", "tracking=disabled", "out=run")

    def compute():
        assert run_job_inline("run", *arguments, "cluster.actors=0", "methods=[saliency]") == 0
        return set(pq.read_table("run/results")["seconds"].to_pylist())

    times = compute()
    assert json.loads(Path("run/finished.json").read_text())
    list_as_patched()
    assert compute().isdisjoint(times)


def test_a_wrapper_of_compile_is_no_patch_of_the_network(monkeypatch):
    monkeypatch.setattr(torch, "compile", lambda network: network)
    monkeypatch.setattr(torch, "tanh", lambda x: x)
    patches = list_library_patches(nn.Tanh())
    assert "torch.tanh" in patches and "torch.compile" not in patches


@pytest.mark.thorough
def test_undone_edit_of_a_metric_restores_no_rows_with_patched_gradients():
    arguments = ("methods=[input_x_gradient]", "metrics=[trial_code.py:scored]")
    _, times = run(*arguments)
    list_as_patched()
    Path("metric.txt").write_text("2")
    run(*arguments)
    Path("metric.txt").write_text("1")
    assert set(run(*arguments)[1].values()).isdisjoint(times.values())


@pytest.mark.thorough
def test_row_of_a_changed_image_is_shown_again_after_an_edit_of_its_method():
    run("methods=[trial_code.py:learned]")
    path = next(Path("photos").rglob("*.png"))
    Image.open(path).rotate(90).save(path)
    run("methods=[saliency]")
    Path("method.txt").write_text("2")
    values = run("methods=[trial_code.py:learned]")[0]
    assert open_rows("run", CURVES).count_rows() == len(values) == 2 * 2 * 2


@pytest.mark.thorough
def test_detaching_patch_stays_with_a_module_but_reaches_only_the_function(monkeypatch):
    def forward(self, query, key, value, **options):
        return self.original_forward(query, key, value.detach(), **options)

    attention = nn.MultiheadAttention
    monkeypatch.setattr(attention, "original_forward", attention.forward, raising=False)
    monkeypatch.setattr(attention, "forward", forward)
    network = VisionTransformer(32, 8, 1, 2, 8, 8, num_classes=3)
    network.heads.head.reset_parameters()
    network.class_token.data.normal_()
    plain.compare(network, INPUTS, "run", methods=[gradient, "input_x_gradient"])

    def differentiate():
        images = torch.stack(INPUTS).requires_grad_()
        return torch.autograd.grad(network(images).amax(1).sum(), images)[0]

    patched = differentiate()
    monkeypatch.setattr(attention, "forward", attention.original_forward)
    whole = torch.stack(INPUTS) * differentiate()
    for method, values in [("gradient", patched), ("input_x_gradient", whole)]:
        expected = nn.functional.avg_pool2d(values.detach().sum(1), 8).flatten(1).numpy()
        assert read_scores("run", method)[::2] == pytest.approx(expected, abs=1e-6, rel=1e-3)


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_patch_of_the_caller_is_refused_until_the_function_applies_it(monkeypatch):
    def patching(model, images, targets):
        nn.Tanh.forward = straight_through
        return gradient(model, images, targets)

    def compare(method, **options):
        settings = [
            *paper.pets.SETTINGS[2:],
            *OWN_NETWORK,
            "model.output=softmax",
            "tracking=disabled",
            "metrics=[regions]",
        ]
        result = compare_methods("module", "photos", methods=[method], settings=settings, **options)
        return np.array(result.rows.sort_by("key")["scores"].to_pylist())

    for name, value in RAY_ENVIRONMENT.items():
        monkeypatch.setenv(name, value)
    with monkeypatch.context() as patches:
        patches.setattr(nn.Tanh, "forward", straight_through)
        expected = compare(gradient, out="local", workers=0)
        with pytest.raises(UsageError, match=r"patch of Tanh.*inside the function"):
            compare(gradient, out="run", workers=1)
    original = nn.Tanh.forward
    assert compare(patching, out="run", workers=1) == pytest.approx(expected, abs=1e-6)
    assert nn.Tanh.forward is original


@pytest.mark.thorough
def test_single_logit_is_expanded_only_for_a_function_that_indexes_it():
    def signed(model, images, targets):
        output = model(images.requires_grad_()).view(1) * (targets - 0.5)
        return torch.autograd.grad(output, images)[0]

    network = nn.Sequential(plain.build_cnn(), nn.Linear(3, 1))
    network[1].bias.data -= network(torch.stack(INPUTS)).mean().detach()
    rows = plain.compare(network, INPUTS, "run", "model.output=sigmoid", methods=[gradient, signed])
    rows = rows.rows.sort_by([("method", "ascending"), ("key", "ascending")])
    assert set(rows["target"].to_pylist()) == {0, 1}
    np.testing.assert_allclose(*np.split(np.array(rows["scores"].to_pylist()), 2), atol=1e-6)


def test_autocast_inside_a_network_widens_the_tolerance_of_its_reference():
    class Mixed(nn.Sequential):
        def forward(self, x):
            with torch.autocast("cpu", torch.bfloat16):
                features = self[0](x)
            return self[1](features.float())

    network = Mixed(plain.build_cnn(), nn.Linear(3, 3))
    assert compute_reference(network, network, [], torch.stack(INPUTS)).mantissa_bits == 7
