from tests.support import gc_thresholds  # noqa: F401

# isort: split
import atexit
import gc
import os
import socket
from collections import Counter
from pathlib import Path

import pytest
import torch

from pixel_quorum.core.system.torch_state import preserve_torch_settings
from pixel_quorum.models import Model
from pixel_quorum.models.timm import TimmModel
from tests.support.commands import run_job_inline
from tests.support.forks import build_forking_environment
from tests.support.games import LinearClassifier
from tests.support.hub import skip_without_hub
from tests.support.processes import ROOT, serve_ray_cluster

PRESET_TEST_MODULES = ("test_components.py", "test_fake_gpu.py", "test_fingerprints.py")
"""These modules share an xdist worker, because each process composes a preset only once."""
SPLIT_TEST_MODULES = ("test_hosts.py", "test_sequences.py", "test_against_oracle.py")
"""The tests of these modules take long and share little, so they are distributed one by one."""
USER_VARIABLE_PREFIXES = (
    *("WANDB_", "RAY_", "HYDRA_", "AWS_", "KUBECONFIG"),
    *("SLURM_", "SBATCH_", "SQUEUE_", "SCANCEL_"),
)
"""The user's variables that would change what a command does, or to which server it talks."""


def pytest_configure():
    """Remove the user's variables. A test that needs one of them sets it."""
    for name in [name for name in os.environ if name.startswith(USER_VARIABLE_PREFIXES)]:
        del os.environ[name]


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Mark tests outside the quick paths as thorough, and the cases outside a sample as slow."""
    n_cases = Counter()
    quick_paths = {ROOT / name for name in (ROOT / "tests/quick.txt").read_text().split()}
    for item in items:
        if quick_paths.isdisjoint([item.path, *item.path.parents]):
            item.add_marker(pytest.mark.thorough)
        if sample := item.get_closest_marker("sampled"):
            if n_cases[item.function] % sample.kwargs["every"]:
                item.add_marker(pytest.mark.slow)
            n_cases[item.function] += 1


def pytest_collection_finish():
    """Exclude imported objects from garbage collection, because they live until the end."""
    gc.freeze()


def pytest_sessionfinish():
    """Freeze all objects, to speed up the five garbage collections that pytest runs on exit."""
    gc.collect()  # One collection still reveals unraisable exceptions.
    gc.freeze()
    atexit.register(gc.unfreeze)  # Otherwise DuckDB and Triton print long leak reports.


def pytest_fixture_setup():
    """Seed PyTorch, so that random values do not depend on which tests ran before."""
    torch.default_generator.manual_seed(0)  # `torch.manual_seed` would record a stack trace.


def pytest_runtest_call():
    torch.manual_seed(0)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    """Distribute whole modules, so that fixtures are built once."""
    from xdist.scheduler import LoadScopeScheduling

    class ModuleScheduling(LoadScopeScheduling):
        def _split_scope(self, nodeid: str) -> str:
            path = nodeid.split("::")[0]
            if Path(path).name in PRESET_TEST_MODULES:
                return "presets"
            return nodeid if Path(path).name in SPLIT_TEST_MODULES else path

    return ModuleScheduling(config, log)


@pytest.fixture(scope="session", autouse=True)
def private_cache(tmp_path_factory):
    """Keep the tests and the processes that they start out of the user's cache."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))
        yield


@pytest.fixture(autouse=True)
def restored_torch_settings():
    """Undo what a test has set for the whole process, as loading a worker's model on a GPU does."""
    with preserve_torch_settings():
        yield


@pytest.fixture(scope="session")
def photographs() -> dict[str, bytes]:
    """Return the content of each demo photograph by file name."""
    from pixel_quorum.data.packers.demo import Demo

    return {
        f"{entry.key}.{entry.extension}": Path(str(entry.image)).read_bytes()
        for entry in Demo().entries()
    }


@pytest.fixture(scope="session")
def demo_shards(tmp_path_factory) -> str:
    folder = tmp_path_factory.mktemp("demo")
    run_job_inline("demo", f"out={folder}")
    return f"{folder}/demo-*.tar"


@pytest.fixture(scope="session")
def forked_worker_env():
    """Return the environment for a Ray whose workers are forks that can import the test plugins."""
    return build_forking_environment()


@pytest.fixture
def forked_processes(forked_worker_env, monkeypatch):
    """Fork all workers that the test starts, and all commands that it runs through the API."""
    for name, value in forked_worker_env.items():
        monkeypatch.setenv(name, value)
    monkeypatch.syspath_prepend(ROOT / "tests/fixtures/forked")  # The API passes `sys.path` on.


@pytest.fixture(scope="session")
def shared_ray(forked_worker_env):
    """Yield the override that makes a job join a shared Ray, which is faster than starting one."""
    for address in serve_ray_cluster(forked_worker_env):
        yield f"cluster.address={address}"


@pytest.fixture
def without_report(monkeypatch):
    """Skip the reports of runs, sweeps and checks, which take longer than a few tiny images."""
    for name in (
        "curves.sweep.write_report",
        "curves.run.write_report",
        "reevaluation.run._write_report",
    ):
        monkeypatch.setattr(f"pixel_quorum.{name}", lambda *_, **__: None)


@pytest.fixture(scope="session")
def tiny_model():
    """Load timm's smallest EfficientNet with seeded random weights, for 160 x 160 images."""
    return TimmModel(name="test_efficientnet", weights="random", kwargs={"num_classes": 10}).load()


@pytest.fixture(scope="session")
def small_model():
    """Load the network of `tiny_model` for 80 x 80 images, for tests with many forward passes."""
    settings = {"kwargs": {"num_classes": 10}, "preprocessing": {"input_size": (3, 80, 80)}}
    return TimmModel(name="test_efficientnet", weights="random", **settings).load()


@pytest.fixture(scope="session")
def resnet18() -> Model:
    """Load a pretrained ResNet-18, or skip the test if the hub does not answer."""
    with skip_without_hub():
        return TimmModel(name="resnet18").load()


@pytest.fixture(scope="session")
def linear() -> Model:
    preprocessing = {"input_size": (3, 12, 12), "mean": (0.0,) * 3, "std": (1.0,) * 3}
    return Model(module=LinearClassifier().requires_grad_(False), preprocessing=preprocessing)


@pytest.fixture(scope="module")
def one_thread():
    """Use one PyTorch thread, because threading slows very small operations down."""
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    yield
    torch.set_num_threads(threads)


@pytest.fixture
def use_backend(monkeypatch):
    """Return a function that chooses the compiler's backend, and counts the compiled graphs."""
    from torch._dynamo.testing import CompileCounterWithBackend

    real_compile = torch.compile

    def choose(backend):
        counter = CompileCounterWithBackend(backend)

        def compile_with_backend(function, *, options, **arguments):
            return real_compile(function, backend=counter, **arguments)

        monkeypatch.setattr(torch, "compile", compile_with_backend)
        return counter

    torch.compiler.reset()
    yield choose
    torch.compiler.reset()


@pytest.fixture
def closed_address():
    """Yield a local `host:port` that refuses connections, because it is bound but not listening."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"
