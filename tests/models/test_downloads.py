"""Loading from the cache, and from a hub that fails or refuses, which a local server imitates."""

import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import open_clip
import pytest
import timm
import torch
import transformers
from huggingface_hub import constants
from huggingface_hub.utils import _http
from safetensors.torch import save_file

from pixel_quorum.errors import UsageError
from pixel_quorum.models import openclip
from pixel_quorum.models.loading import hash_weights
from pixel_quorum.models.tasks.detectors import _tokenize_prompt
from pixel_quorum.models.timm import TimmModel, create_network
from pixel_quorum.models.transformers import TransformersModel
from pixel_quorum.models.transformers_utils import load_pretrained, use_transformers
from tests.support import small_transformers


class Hub(ThreadingHTTPServer):
    """Records the requested paths, and answers with `status`."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), HubHandler)
        self.status = 503
        self.paths: list[str] = []


class HubHandler(BaseHTTPRequestHandler):
    server: Hub

    def do_HEAD(self):
        self.server.paths.append(self.path)
        self.send_response(self.server.status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_HEAD

    def log_message(self, *_):
        pass


@pytest.fixture
def hub(monkeypatch, tmp_path):
    server = Hub()
    url = f"http://127.0.0.1:{server.server_port}"
    template = constants.HUGGINGFACE_CO_URL_TEMPLATE.replace(constants.ENDPOINT, url)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setattr(constants, "ENDPOINT", url)
    monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    monkeypatch.setattr(constants, "HF_HUB_ETAG_TIMEOUT", 10)
    monkeypatch.setattr(_http, "time", SimpleNamespace(**vars(time) | {"sleep": lambda _: None}))
    threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
    yield server
    server.shutdown()
    server.server_close()


def create_snapshot(
    cache: Path, revision: str = "main", commit: str = "1" * 40, name: str = "me/mine"
) -> Path:
    """Return the empty directory of a cached revision of a repository."""
    repository = cache / f"models--{name.replace('/', '--')}"
    (repository / "refs").mkdir(parents=True, exist_ok=True)
    (repository / "refs" / revision).write_text(commit)
    (snapshot := repository / "snapshots" / commit).mkdir(parents=True)
    return snapshot


def load_timm_model():
    return create_network("hf-hub:me/mine", "hub", match="name", kwargs={})


@pytest.fixture
def load_on_both_routes(hub, monkeypatch):
    """Load with HF_HUB_OFFLINE=1, which must send no request, and then with a hub that fails."""

    def load_twice(load):
        with monkeypatch.context() as patch:
            patch.setattr(constants, "HF_HUB_OFFLINE", True)
            offline = load()
        assert not hub.paths
        return offline, load()

    return load_twice


def save_timm_release(snapshot: Path, file_name: str = "model.safetensors") -> None:
    config = {
        "architecture": "test_resnet",
        "num_classes": 1000,
        "pretrained_cfg": {"classifier": "fc"},
    }
    (snapshot / "config.json").write_text(json.dumps(config))
    save = save_file if file_name.endswith(".safetensors") else torch.save
    save(timm.create_model("test_resnet").state_dict(), snapshot / file_name)


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    ("name", "file_name", "settings"),
    [
        ("test_resnet", "model.safetensors", {}),
        ("test_resnet.r160_in1k", "pytorch_model.bin", {"kwargs": {"in_chans": 1}}),
        ("hf-hub:me/mine@old", "model.safetensors", {"kwargs": {"num_classes": 3}}),
        ("hf-hub:me/mine@old", "pytorch_model.bin", {}),
        ("hf-hub:me/mine@old", "model.safetensors", {"weights": "random"}),
    ],
)
def test_a_cached_timm_model_is_the_same_without_the_hub(
    load_on_both_routes, tmp_path, name, file_name, settings
):
    save_timm_release(create_snapshot(tmp_path, name="timm/test_resnet.r160_in1k"), file_name)
    save_timm_release(create_snapshot(tmp_path), file_name)
    save_timm_release(create_snapshot(tmp_path, "old", "2" * 40), file_name)

    def describe():
        loader = TimmModel(name=name, **settings)
        model = loader.load()
        return model.name, model.weights_hash, loader.load_network().pretrained_cfg

    offline, after_failure = load_on_both_routes(describe)
    assert offline == after_failure


def test_other_weights_in_a_cached_repository_are_not_taken(hub, tmp_path):
    save_timm_release(create_snapshot(tmp_path), "open_clip_model.safetensors")
    with pytest.raises(UsageError, match="not on this machine"):
        load_timm_model()


def test_a_cached_transformers_model_is_the_same_without_the_hub(load_on_both_routes, tmp_path):
    snapshot = create_snapshot(tmp_path, "vit")
    small_transformers.build_classifier("ViT").save_pretrained(snapshot)
    transformers.ViTImageProcessor(size={"height": 64, "width": 64}).save_pretrained(snapshot)

    def describe():
        model = TransformersModel(name="me/mine@vit").load()
        location = model.module.network.config.name_or_path
        return model.name, model.weights_hash, model.module.pretrained_cfg, location

    offline, after_failure = load_on_both_routes(describe)
    assert offline == after_failure


@pytest.mark.parametrize("has_hub_text_model", [False, True])
@pytest.mark.parametrize(("name", "weights"), [("cached-clip", "tag"), ("hf-hub:me/mine", "hub")])
def test_a_cached_open_clip_model_is_the_same_without_the_hub(
    load_on_both_routes, tmp_path, monkeypatch, name, weights, has_hub_text_model
):
    text = {"context_length": 8, "width": 8, "heads": 2, "layers": 1}
    if has_hub_text_model:
        snapshot = create_snapshot(tmp_path, name="me/text")
        tokens = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", "cat"]
        vocabulary = {token: index for index, token in enumerate(tokens)}
        transformers.BertTokenizer(vocab=vocabulary).save_pretrained(snapshot)
        sizes = {"hidden_size": 8, "intermediate_size": 8, "num_attention_heads": 2}
        transformers.BertConfig(vocab_size=6, num_hidden_layers=1, **sizes).save_pretrained(
            snapshot
        )
        text |= {"hf_model_name": "me/text", "hf_tokenizer_name": "me/text"}
    image = {"image_size": 16, "patch_size": 8, "width": 8, "head_width": 4, "layers": 1}
    config = {"embed_dim": 8, "vision_cfg": image, "text_cfg": text}
    preprocessing = {"mean": [0.1] * 3, "interpolation": "bilinear", "resize_mode": "squash"}
    monkeypatch.setitem(open_clip.factory._MODEL_CONFIGS, "cached-clip", config)
    release = {"hf_hub": "me/mine/", **preprocessing}
    monkeypatch.setitem(open_clip.pretrained._PRETRAINED, "cached-clip", {"tag": release})
    with monkeypatch.context() as patch:
        patch.setattr(constants, "HF_HUB_OFFLINE", True)
        saved = open_clip.create_model("cached-clip", pretrained_text=False)
    snapshot = create_snapshot(tmp_path)
    save_file(saved.state_dict(), snapshot / "open_clip_model.safetensors")
    saved_config = {"model_cfg": config, "preprocess_cfg": preprocessing}
    (snapshot / "open_clip_config.json").write_text(json.dumps(saved_config))

    def describe():
        pair = openclip.load_encoder_pair(f"open_clip:{name}", weights, kwargs={})
        tokens = pair.load_text_encoder().tokenize(["cat"]).tolist()
        identity = pair.architecture, pair.text_cache_key, hash_weights(pair.image_encoder)
        return pair.preprocessing, identity, tokens

    offline, after_failure = load_on_both_routes(describe)
    assert offline == after_failure
    assert offline[0]["crop_mode"] == "squash"


def test_a_missing_model_is_reported_with_the_variable_for_offline_use(hub):
    with pytest.raises(UsageError, match=r"not on this machine.*HF_HUB_OFFLINE=1"):
        load_timm_model()


@pytest.mark.parametrize(("status", "cause"), [(429, "Too Many Requests"), (401, "Unauthorized")])
def test_hub_refusal_is_reported_with_its_cause(hub, status, cause):
    hub.status = status
    with pytest.raises(UsageError, match=f"{status}.*{cause}"):
        load_timm_model()


class CreatesFile:
    """Creates a file if it is unpickled without restrictions."""

    def __init__(self, path: Path):
        self.path = path

    def __reduce__(self):
        return Path.touch, (self.path,)


def test_cached_weights_cannot_run_code(hub, tmp_path, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    snapshot = create_snapshot(tmp_path)
    save_timm_release(snapshot, "pytorch_model.bin")
    torch.save({"fc.weight": CreatesFile(tmp_path / "ran")}, snapshot / "pytorch_model.bin")
    with pytest.raises(UsageError, match=r"(?i)weights.only"):
        load_timm_model()
    assert not (tmp_path / "ran").exists()


def test_a_detector_reads_the_tokenizer_of_its_own_revision(hub, tmp_path, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    for revision, commit, words in [("main", "1", ["dog", "cat"]), ("old", "2", ["cat", "dog"])]:
        tokens = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", ".", *words]
        tokenizer = transformers.BertTokenizer(vocab={token: i for i, token in enumerate(tokens)})
        snapshot = create_snapshot(tmp_path, revision, commit * 40)
        tokenizer.save_pretrained(snapshot)
        small_transformers.build_classifier("ViT").save_pretrained(snapshot)
    settings = {"mean": [0.5] * 3, "std": [0.5] * 3}
    model = TransformersModel(name="me/mine@old", preprocessing=settings).load()
    prompt = _tokenize_prompt(model.module.network, "cat", torch.device("cpu"))
    assert prompt.tokens["input_ids"].tolist() == [[2, 6, 5, 3]]


def test_a_tokenizer_without_its_vocabulary_is_refused(tmp_path):
    transformers.BertConfig().save_pretrained(tmp_path)
    with pytest.raises(OSError, match="vocabulary"):
        load_pretrained(transformers.AutoTokenizer, str(tmp_path))


def test_the_conversion_bot_is_switched_off_only_while_loading(monkeypatch):
    monkeypatch.delenv("DISABLE_SAFETENSORS_CONVERSION", raising=False)
    with use_transformers("me/mine"):
        assert os.environ["DISABLE_SAFETENSORS_CONVERSION"] == "1"
    assert "DISABLE_SAFETENSORS_CONVERSION" not in os.environ
