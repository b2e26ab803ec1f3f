"""The usual heads can be refitted, and the new weights keep the form of the user's checkpoint."""

import argparse
import zipfile

import pytest
import timm
import torch
from safetensors import safe_open
from safetensors.torch import save_file
from torch import nn
from torch.utils._pytree import tree_flatten

from pixel_quorum.attribution.scores.submodular import Submodular
from pixel_quorum.audits.repair.weights import RefittableNetwork, UnfittableModelError
from pixel_quorum.core.components import describe_component
from pixel_quorum.models import Model
from pixel_quorum.models.examination import examine_network
from pixel_quorum.models.own_network import OwnNetwork
from tests.audits.repair.test_weights import SMALL, run_loading_code, save_random_layer
from tests.models.test_checkpoints import prefix_state_dict

pytestmark = pytest.mark.usefixtures("one_thread")
ENDINGS = {
    "nothing": lambda z: z,
    "softmax module": nn.Softmax(1),
    "softmax function": lambda z: z.softmax(-1),
    "log-softmax module": nn.LogSoftmax(1),
    "log-softmax in a dict": lambda z: {"scores": z.log_softmax(1)},
    "sigmoid module": nn.Sigmoid(),
    "squeezed sigmoid": lambda z: z.sigmoid().squeeze(),
    "sharpened softmax": lambda z: (2 * z).softmax(1),
    "clamped sigmoid": lambda z: z.clamp(-5, 5).sigmoid(),
}


class Net(nn.Module):
    """Has a head of several layers, whose last layer is not the last one to be declared."""

    def __init__(self, num_classes: int = 3, ending: str = "nothing"):
        super().__init__()
        self.fc = nn.Linear(6, num_classes)
        self.body = nn.Sequential(nn.Conv2d(3, 3, 16, 16), nn.BatchNorm2d(3), nn.Flatten())
        self.hidden = nn.Sequential(nn.Linear(12, 6), nn.Tanh(), nn.Dropout())
        self.ending = ENDINGS[ending]
        nn.init.zeros_(self.fc.bias)  # It then equals tensors of the batch norm.

    def forward(self, x):
        return self.ending(self.fc(self.hidden(self.body(x))))


def build_loader(**settings) -> OwnNetwork:
    return OwnNetwork(name=f"{__name__}.Net", preprocessing=SMALL, **settings)


@pytest.mark.parametrize(
    ("ending", "n_outputs", "output"),
    [
        *((ending, 3, None) for ending in list(ENDINGS)[:5]),
        *((ending, 1, "sigmoid") for ending in ("nothing", "sigmoid module", "squeezed sigmoid")),
        ("sigmoid module", 3, "sigmoid"),
    ],
)
def test_the_last_linear_layer_of_a_usual_head_is_refitted(ending, n_outputs, output, tmp_path):
    loader = build_loader(kwargs={"num_classes": n_outputs, "ending": ending}, output=output)
    saved, x_BCHW, expected_BK = save_random_layer(loader, tmp_path)
    network, model = run_loading_code(saved), loader.load(plugins=["tests"])
    features_BD = model.encode(x_BCHW)
    torch.testing.assert_close(features_BD, network.hidden(network.body(x_BCHW)))
    assert torch.equal(model.logits(x_BCHW), model.module(x_BCHW))

    layer = RefittableNetwork.load(loader, model, ["tests"]).read_layer()
    logits_BK = layer.compute_logits(features_BD.double()).float()
    torch.testing.assert_close(*map(model.probabilities, (logits_BK, model.logits(x_BCHW))))
    expected = ENDINGS[ending](expected_BK.diff() if n_outputs == 1 else expected_BK)
    torch.testing.assert_close(network(x_BCHW), expected)


@pytest.mark.parametrize("ending", ["sharpened softmax", "clamped sigmoid"])
def test_another_computation_after_the_layer_is_not_taken_for_a_usual_head(ending):
    loader = build_loader(kwargs={"ending": ending}, output=ending.split()[1])
    with pytest.raises(UnfittableModelError, match="single linear layer"):
        RefittableNetwork.load(loader, loader.load(plugins=["tests"]), ["tests"])


def build_training_checkpoint() -> dict:
    optimizer = {"state": {0: {"momentum": torch.zeros(3), "empty": torch.zeros(0)}}, "tag": "1"}
    states = {
        "state_dict": prefix_state_dict("", Net()),
        "state_dict_ema": prefix_state_dict("module.", Net()),
    }
    return {"args": argparse.Namespace(lr=0.1), "optimizer": optimizer, **states}


def build_flat_state() -> dict:
    network = Net()
    vector = nn.utils.parameters_to_vector(network.parameters())
    nn.utils.vector_to_parameters(vector, network.parameters())
    return network.state_dict()


CHECKPOINTS = {
    "Lightning": lambda: {
        "state_dict": prefix_state_dict("model.", Net(5)) | {"loss.weight": torch.ones(5)},
        "epoch": 9,
    },
    "DataParallel in bfloat16": lambda: prefix_state_dict("module._orig_mod.", Net().bfloat16()),
    "timm": build_training_checkpoint,
    "timm:state_dict": build_training_checkpoint,
    "distilled:student": lambda: (
        prefix_state_dict("teacher.", Net()) | prefix_state_dict("student.", Net())
    ),
    "one storage": build_flat_state,
    "order": lambda: {
        name.replace("fc", "out"): t for name, t in prefix_state_dict("", Net()).items()
    },
}


@pytest.mark.parametrize("is_zip", [True, False], ids=["zip", "before 1.6"])
@pytest.mark.parametrize("kind", CHECKPOINTS)
def test_only_the_last_layer_of_a_checkpoint_changes(kind, is_zip, tmp_path, caplog):
    content, file = CHECKPOINTS[kind](), tmp_path / "last.ckpt"
    torch.save(content, file, _use_new_zipfile_serialization=is_zip)
    original, selector = file.read_bytes(), "".join(kind.partition(":")[1:])
    loader = build_loader(weights=f"{file}{selector}", match="order" if kind == "order" else "name")
    saved, x_BCHW, expected_BK = save_random_layer(loader, tmp_path / "new")
    tolerance = 0.05 if "bfloat16" in kind else 1e-4
    torch.testing.assert_close(run_loading_code(saved)(x_BCHW), expected_BK, atol=tolerance, rtol=0)

    written = tmp_path / "new/weights.pth"
    assert saved.weights == f"{written}{selector}" and file.read_bytes() == original
    assert not is_zip or zipfile.ZipFile(written).testzip() is None
    old_values, old_layout = tree_flatten(content)
    new_values, new_layout = tree_flatten(torch.load(written, weights_only=False, mmap=is_zip))
    assert new_layout == old_layout
    pairs = list(zip(old_values, new_values, strict=True))
    assert all(old.dtype == new.dtype if torch.is_tensor(old) else old == new for old, new in pairs)
    assert sum(not torch.equal(old, new) for old, new in pairs if torch.is_tensor(old)) == 2
    assert ("copied without a repair" in caplog.text) == kind.startswith("timm")
    needs_our_loader = kind.startswith(("timm", "order")) or not is_zip
    assert ("load_weights" in saved.loading_code) == needs_our_loader


def test_a_moving_average_that_equals_the_network_is_repaired_with_it(tmp_path):
    state = Net().state_dict()
    average = {name: tensor.clone() for name, tensor in state.items()}
    torch.save({"model": state, "model_ema": average}, tmp_path / "run.pt")
    saved, *_ = save_random_layer(build_loader(weights=f"{tmp_path}/run.pt"), tmp_path / "new")
    torch.testing.assert_close(*torch.load(saved.weights).values())


def test_safetensors_keep_their_names_dtypes_and_metadata(tmp_path):
    state, file = prefix_state_dict("net.", Net().half()), tmp_path / "best.safetensors"
    save_file(state, file, {"epoch": "3"})
    original = file.read_bytes()
    saved, x_BCHW, expected_BK = save_random_layer(
        build_loader(weights=str(file)), tmp_path / "new"
    )
    torch.testing.assert_close(run_loading_code(saved)(x_BCHW), expected_BK, atol=0.01, rtol=0)
    with safe_open(saved.weights, "pt") as written:
        assert written.metadata() == {"epoch": "3"} and set(written.keys()) == set(state)
        assert written.get_tensor("net.fc.weight").dtype == torch.float16
    assert file.read_bytes() == original


@pytest.mark.parametrize("has_one_logit", [True, False])
def test_a_vision_transformer_with_such_a_head_still_drops_tokens(has_one_logit):
    vit = timm.create_model("test_vit", img_size=32, depth=1, num_classes=1).eval()
    if not has_one_logit:
        vit.head = nn.Sequential(nn.Linear(vit.num_features, 3), nn.LogSoftmax(1))
    module, _ = examine_network(vit, torch.randn(3, 32, 32), "sigmoid" if has_one_logit else None)
    model = Model(module=module, preprocessing=SMALL)
    assert model.n_features == vit.num_features and model.transformer.can_drop_tokens
    assert model.transformer.is_whole_body != has_one_logit


@pytest.mark.filterwarnings("error:.*requires_grad")
def test_examining_a_network_with_trainable_weights_does_not_warn(request):
    torch.set_warn_always(True)
    request.addfinalizer(lambda: torch.set_warn_always(False))
    for ending, output in (("softmax module", None), ("sigmoid module", "sigmoid")):
        examine_network(Net(ending=ending).eval(), torch.randn(3, 32, 32), output)


def test_only_rows_that_took_logits_for_features_get_a_new_fingerprint():
    def describe(*ending):
        module = nn.Sequential(nn.Flatten(), nn.Linear(48, 3), *ending).eval()
        model = Model(module=module, preprocessing={"input_size": (3, 4, 4)})
        return describe_component(Submodular(), model)

    assert describe() == describe_component(Submodular()) != describe(nn.LogSoftmax(1))
