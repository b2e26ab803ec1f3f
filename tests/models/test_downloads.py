"""Loading from a hub that is silent, slow or refuses, which a local server imitates."""

import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
import timm
import torch
import transformers
from huggingface_hub import constants
from huggingface_hub.utils import _http
from safetensors.torch import save_file

from pipeline.errors import UsageError
from pipeline.models import downloads
from pipeline.models.detectors import _tokenize_prompt
from pipeline.models.timm import create_network
from pipeline.models.transformers import TransformersModel
from pipeline.models.transformers_utils import load_pretrained, use_transformers
from tests.support import small_transformers


class Hub(ThreadingHTTPServer):
    """Records the requested paths, and answers with `status` once `may_answer` is set."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), HubHandler)
        self.status = 404
        self.paths: list[str] = []
        self.may_answer = threading.Event()


class HubHandler(BaseHTTPRequestHandler):
    server: Hub

    def do_HEAD(self):
        self.server.paths.append(self.path)
        self.server.may_answer.wait()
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
    monkeypatch.setattr(downloads, "PATIENCE_S", 0.1)
    monkeypatch.setattr(downloads, "_probe_by_endpoint", {})
    threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
    yield server
    server.may_answer.set()
    server.shutdown()
    server.server_close()


def create_snapshot(cache: Path, revision: str = "main", commit: str = "1" * 40) -> Path:
    """Return the empty directory of a cached revision of the repository `me/mine`."""
    repository = cache / "models--me--mine"
    (repository / "refs").mkdir(parents=True, exist_ok=True)
    (repository / "refs" / revision).write_text(commit)
    (snapshot := repository / "snapshots" / commit).mkdir(parents=True)
    return snapshot


def load_timm_model():
    return create_network("hf-hub:me/mine", "hub", match="name", kwargs={})


def test_cached_models_need_no_answer_of_the_hub_and_no_lock(hub, tmp_path, monkeypatch):
    monkeypatch.setattr(downloads, "hold_process_lock", None)
    saved = timm.create_model("test_resnet")
    snapshot = create_snapshot(tmp_path)
    config = {"architecture": "test_resnet", "num_classes": 1000, "pretrained_cfg": {}}
    (snapshot / "config.json").write_text(json.dumps(config))
    save_file(saved.state_dict(), snapshot / "model.safetensors")
    assert torch.equal(load_timm_model().fc.weight, saved.fc.weight)

    snapshot = create_snapshot(tmp_path, "vit", "2" * 40)
    small_transformers.build_classifier("ViT").save_pretrained(snapshot)
    transformers.ViTImageProcessor(size={"height": 64, "width": 64}).save_pretrained(snapshot)
    assert TransformersModel(name="me/mine@vit").load().name.startswith("me/mine@")
    assert hub.paths in ([], ["/"]) and not constants.HF_HUB_OFFLINE


def test_a_hub_that_answers_is_asked_for_current_files(hub, monkeypatch):
    monkeypatch.setattr(downloads, "PATIENCE_S", 30)
    hub.may_answer.set()
    assert downloads.load_from_hub(lambda: constants.HF_HUB_OFFLINE) is False


def test_a_slow_hub_still_delivers_what_the_cache_lacks(hub):
    def load():
        if constants.HF_HUB_OFFLINE:
            hub.may_answer.set()
            raise FileNotFoundError
        return "downloaded"

    assert downloads.load_from_hub(load) == "downloaded"


def test_a_silent_hub_is_not_asked_for_a_missing_model(hub, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_ETAG_TIMEOUT", 0.2)
    with pytest.raises(UsageError, match="not on this machine, and the hub cannot be reached"):
        load_timm_model()
    assert set(hub.paths) <= {"/"}


@pytest.mark.parametrize(("status", "cause"), [(429, "rate limit"), (401, "Check the spelling")])
def test_a_refusal_is_told_with_its_cause(hub, status, cause, monkeypatch):
    monkeypatch.setattr(_http, "time", SimpleNamespace(**vars(time) | {"sleep": lambda _: None}))
    hub.status = status
    hub.may_answer.set()
    with pytest.raises(UsageError, match=f"{cause}.*HF_TOKEN"):
        load_timm_model()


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
