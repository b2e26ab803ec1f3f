"""CLIP and SigLIP classify by class names, with the same logits as their original libraries."""

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import open_clip
import pytest
import timm
import torch
import transformers
from PIL import Image
from safetensors.torch import save_model
from timm.models.vision_transformer import checkpoint_filter_fn
from torch.nn.functional import normalize
from torch.testing import assert_close

from pixel_quorum.analysis.report.image_reader import RunImageReader
from pixel_quorum.api import explain
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.core.components import compute_fingerprint
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.answers.similarity import Similarity
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import clip as settings
from pixel_quorum.models import timm_clip
from pixel_quorum.models.class_prompts import resolve_class_names, resolve_templates
from pixel_quorum.models.clip import Clip, TextPrototypes, load_or_compute_prototypes
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.studies.base import work
from tests.support.games import compute_masked_logits, prepare_masking
from tests.support.small_clip import SIZE, WIDTH, randomise_weights, save_small_models

pytestmark = pytest.mark.usefixtures("one_thread")

NAMES = ["cat", "Great Dane", "tree frog"]
TEMPLATES = {"one": ["a photo of a {}."], "several": ["a {}.", "art of the {}.", "itap of my {}"]}
QUICK_GELU_RELEASE = "vit_base_patch32_clip_quickgelu_224.openai"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("clip")


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch) -> Path:
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    return tmp_path / "cache" / "prototypes"


@pytest.fixture(scope="module")
def open_model(folder):
    """A small CLIP of open_clip, with a checkpoint."""
    image = {"image_size": SIZE, "patch_size": 8, "width": 32, "head_width": 16, "layers": 6}
    text = {"context_length": 77, "vocab_size": 49408, "width": 32, "heads": 2, "layers": 2}
    config = {"embed_dim": WIDTH, "quick_gelu": True, "vision_cfg": image, "text_cfg": text}
    (folder / "tiny-clip.json").write_text(json.dumps(config))
    open_clip.add_model_config(folder / "tiny-clip.json")
    return randomise_weights(open_clip.create_model("tiny-clip")), folder / "tiny-clip.pt"


@pytest.fixture(scope="module")
def hub_models(folder):
    return save_small_models(folder)


@pytest.fixture(scope="module")
def models(open_model, hub_models, folder):
    """For each library, the loader's settings and a function that computes reference logits."""
    model, file = open_model
    torch.save(model.state_dict(), file)
    vit = {"img_size": SIZE, "patch_size": 8, "embed_dim": 32, "depth": 6, "num_heads": 2}
    vit |= {"num_classes": WIDTH}
    network = timm.create_model(QUICK_GELU_RELEASE.partition(".")[0], **vit)
    torch.save(checkpoint_filter_fn(model.state_dict(), network), folder / "timm.pt")
    plain = QUICK_GELU_RELEASE.replace("_quickgelu", "")
    timm_clip.OPEN_CLIP_RELEASES[plain] = ("tiny-clip", str(file))
    clip_tokenizer = open_clip.get_tokenizer("tiny-clip")

    def compute_open_clip_logits(x_BCHW, templates):
        rows_DK = open_clip.build_zero_shot_classifier(model, clip_tokenizer, NAMES, templates)
        return model.logit_scale.exp() * model.encode_image(x_BCHW, normalize=True) @ rows_DK

    def build_transformers_reference(name):
        model = hub_models[name]
        tokenizer = transformers.AutoTokenizer.from_pretrained(folder / name)
        padding = (
            {"padding": "max_length", "max_length": 16} if name == "siglip" else {"padding": True}
        )

        def compute_logits(x_BCHW, templates):
            texts = [t.format(name.lower()) for name in NAMES for t in templates]
            ids = tokenizer(texts, return_tensors="pt", **padding)["input_ids"]
            answer = model(pixel_values=x_BCHW, input_ids=ids)
            if len(templates) == 1:
                return answer.logits_per_image
            units_KTD = answer.text_embeds.unflatten(0, (len(NAMES), -1))
            cosines_BK = answer.image_embeds @ normalize(units_KTD.mean(1), dim=1).T
            return cosines_BK * model.logit_scale.exp() + getattr(model, "logit_bias", 0)

        return compute_logits

    config = {"model_cfg": open_clip.get_model_config("tiny-clip"), "preprocess_cfg": {}}
    (folder / "open").mkdir()
    (folder / "open" / "open_clip_config.json").write_text(json.dumps(config))
    save_model(model, str(folder / "open" / "open_clip_model.safetensors"))
    yield {
        "folder": ({"name": f"open_clip:local-dir:{folder}/open"}, compute_open_clip_logits),
        "open_clip": (
            {"name": "open_clip:tiny-clip", "weights": str(file)},
            compute_open_clip_logits,
        ),
        "timm": (
            {"name": QUICK_GELU_RELEASE, "weights": str(folder / "timm.pt"), "kwargs": vit},
            compute_open_clip_logits,
        ),
        "clip": ({"name": str(folder / "clip")}, build_transformers_reference("clip")),
        "siglip": ({"name": str(folder / "siglip")}, build_transformers_reference("siglip")),
    }
    del timm_clip.OPEN_CLIP_RELEASES[plain]


PACKAGES = ["open_clip", "folder", "timm", "clip", "siglip"]


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("package", PACKAGES)
def test_logits_match_original_library(package, models, monkeypatch):
    options, compute_expected = models[package]
    x_BCHW = torch.randn(3, 3, SIZE, SIZE, generator=torch.Generator().manual_seed(1))
    loaded = {}
    for count, texts in TEMPLATES.items():
        model = loaded[count] = Clip(**options, classes=NAMES, templates=texts).load()
        with torch.no_grad():
            logits_BK = compute_expected(x_BCHW, texts)
            assert_close(model.logits(x_BCHW), logits_BK, atol=1e-4, rtol=1e-4)
        assert logits_BK.std() > 0.1
        assert model.has_features and model.input_hw == (SIZE, SIZE)
        assert model.output == ("sigmoid" if package == "siglip" else "softmax")
    assert loaded["one"].weights_hash != loaded["several"].weights_hash
    assert GradCam().heatmaps(model, x_BCHW, [0, 1, 2]).isfinite().all()
    if package == "timm":
        grid, all_visible = PatchGrid(grid=4).cut(SIZE, SIZE), torch.ones(1, 16, dtype=torch.bool)
        prepared_image = prepare_masking(model, TokenDrop(), x_BCHW[0], grid)
        assert_close(
            compute_masked_logits(model, TokenDrop(), prepared_image, all_visible),
            logits_BK[:1],
            atol=1e-3,
            rtol=0,
        )


def test_open_clip_siglip_matches_library_on_padded_texts(folder):
    image = {"image_size": 160, "timm_model_name": "test_vit", "timm_proj": "none"}
    text = {"width": 32, "heads": 2, "layers": 2, "no_causal_mask": True, "pool_type": "last"}
    config = {"embed_dim": 64, "init_logit_bias": -3, "custom_text": True}
    config |= {"vision_cfg": image, "text_cfg": text}
    (folder / "tiny-sigmoid.json").write_text(json.dumps(config))
    open_clip.add_model_config(folder / "tiny-sigmoid.json")
    network = randomise_weights(open_clip.create_model("tiny-sigmoid"))
    torch.save(network.state_dict(), folder / "siglip.pt")
    options = {"name": "open_clip:tiny-sigmoid", "weights": f"{folder}/siglip.pt"}
    model = Clip(**options, classes=NAMES).load()
    x_BCHW = torch.randn(2, 3, 160, 160)
    tokens = open_clip.get_tokenizer("tiny-sigmoid")(
        [f"This is a photo of {name}." for name in NAMES]
    )
    with torch.no_grad():
        assert_close(
            model.logits(x_BCHW), network.get_logits(x_BCHW, tokens)[0], atol=1e-4, rtol=1e-4
        )
    assert model.output == "sigmoid"


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("package", PACKAGES)
def test_prototypes_are_cached_and_recomputed_if_damaged(package, models, cache, monkeypatch):
    options = models[package][0] | {"classes": NAMES, "templates": TEMPLATES["several"]}
    x_BCHW = torch.randn(1, 3, SIZE, SIZE, generator=torch.Generator().manual_seed(1))
    model = Clip(**options).load()
    (file,) = cache.iterdir()
    intact_bytes = file.read_bytes()
    with monkeypatch.context() as patch:
        patch.setattr(settings, "compute_text_prototypes", None)
        for network in (transformers.CLIPModel, transformers.SiglipModel):
            patch.setattr(network, "from_pretrained", None)
        again = Clip(**options).load()
        assert again.weights_hash == model.weights_hash and again.name == model.name
        assert torch.equal(again.logits(x_BCHW), model.logits(x_BCHW))
        with pytest.raises((TypeError, UsageError)):  # Other classes miss the cache.
            Clip(**options | {"classes": NAMES[:2]}).load()
    file.write_bytes(intact_bytes[:-1] + bytes([intact_bytes[-1] ^ 1]))
    assert torch.equal(Clip(**options).load().logits(x_BCHW), model.logits(x_BCHW))
    assert file.read_bytes() == intact_bytes


def test_activation_changes_prototypes_and_weights_hash(models, folder):
    """One checkpoint under two names of open_clip, each with its own prototypes."""
    config = open_clip.get_model_config("tiny-clip") | {"quick_gelu": False}
    (folder / "tiny-gelu.json").write_text(json.dumps(config))
    open_clip.add_model_config(folder / "tiny-gelu.json")
    options = models["open_clip"][0] | {"classes": NAMES, "templates": "a {}."}
    quick, plain = Clip(**options).load(), Clip(**options | {"name": "open_clip:tiny-gelu"}).load()
    rows = [model.module[1].weight for model in (quick, plain)]
    assert (rows[0] - rows[1]).abs().max() > 1e-3
    assert quick.weights_hash != plain.weights_hash


def test_concurrent_loads_compute_prototypes_once(cache):
    calls = []

    def compute() -> TextPrototypes:
        calls.append(time.sleep(0.2))
        return TextPrototypes(torch.eye(3), 2.0, None, "digest")

    with ThreadPoolExecutor(4) as pool:
        results = list(pool.map(lambda _: load_or_compute_prototypes(["key"], compute), range(4)))
    assert len(calls) == 1 and len(list(cache.iterdir())) == 1
    for prototypes in results:
        assert torch.equal(prototypes.rows_KD, torch.eye(3)) and prototypes[1:] == (
            2.0,
            None,
            "digest",
        )


@pytest.mark.thorough
def test_fingerprint_depends_on_class_names_and_not_their_file(models, tmp_path):
    (tmp_path / "words.txt").write_text("\n".join(NAMES))
    (tmp_path / "words.json").write_text(json.dumps(NAMES))

    def fingerprint_run(**changed) -> str:
        options = models["clip"][0] | {"classes": NAMES, "templates": "a {}."} | changed
        node = {
            "model": {"_target_": "pixel_quorum.models.clip.Clip", **options},
            "methods": {"x": {}},
            "engine": {"precision": "fp32"},
            "dataset": {
                "_target_": "pixel_quorum.data.shards.Shards",
                "name": "x",
                "shards": "x.tar",
            },
            "target": "Great Dane",
        }
        shared = work.open_dataset_for_model(node, work.load_configured_model(node, "cpu"))[-1]
        assert shared["target"] == 1
        return compute_fingerprint(shared)

    same = [{"classes": f"{tmp_path}/words.{kind}"} for kind in ("txt", "json")]
    assert {
        fingerprint_run(),
        fingerprint_run(templates=["a {}."]),
        *(fingerprint_run(**change) for change in same),
    } == {fingerprint_run()}
    others = [{"templates": "the {}."}, {"classes": [*NAMES, "car"]}]
    assert len({fingerprint_run(), *(fingerprint_run(**change) for change in others)}) == 3


def test_reports_use_zero_shot_class_names(demo_shards):
    dataset = {"_target_": "pixel_quorum.data.shards.Shards", "name": "demo", "shards": demo_shards}
    model = {"_target_": "pixel_quorum.models.clip.Clip", "name": "a/b", "classes": NAMES}
    preprocessing = {"input_size": (3, 8, 8), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    for options, expected in (
        (model, "Great Dane (1)"),
        (model | {"classes": "gone.txt"}, "class 1"),
    ):
        stored = StoredSettings(preprocessing=preprocessing, dataset=dataset, model=options)
        reader = RunImageReader(RunDir("memory://none", CURVES), stored, ())
        assert reader.format_class(1) == expected and reader.open_error is None


def test_explain_accepts_clip_loader(models):
    spec = Clip(**models["clip"][0], classes=["cat", "dog"], templates="a {}.")
    image = Image.fromarray(np.random.default_rng(0).integers(0, 255, (40, 50, 3), np.uint8))
    model = spec.load()
    probability_K = model.logits(model.transform(image)[None]).softmax(1)[0]
    (curve,) = explain(spec, image, target=1, grid=2).curve
    assert curve.probability[-1] == pytest.approx(float(probability_K[1]), abs=1e-5)


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("package", ["open_clip", "timm", "clip", "siglip"])
def test_explain_accepts_clip_module_with_prompt(package, models, open_model, hub_models, folder):
    """The module's own tokenizer and preprocessing are found automatically."""
    image = Image.fromarray(np.random.default_rng(0).integers(0, 255, (40, 50, 3), np.uint8))
    if package in hub_models:
        module = transformers.AutoModel.from_pretrained(folder / package)
    elif package == "timm":
        options = models["timm"][0]
        module = timm.create_model(options["name"], **options["kwargs"])
        module.load_state_dict(torch.load(options["weights"]))
    else:
        module = open_model[0]
    before = {name: id(part) for name, part in module.named_modules()}
    loaded = Clip(**models[package][0], classes=None).load()
    for options in ({"prompt": "a cat"}, {"answer": Similarity(text="a cat")}):
        result = explain(module, image, grid=2, **options)
        expected = explain(loaded, image, grid=2, transform=loaded.transform, **options)
        assert (
            result.answer_details
            == expected.answer_details
            == [{"answer": "similarity", "prompt": "a cat"}]
        )
        assert_close(result.curve[0].probability, expected.curve[0].probability, atol=1e-4, rtol=0)
    other = explain(module, image, grid=2, prompt="tree frog").curve[0].probability
    assert abs(other - result.curve[0].probability).max() > 1e-3
    assert before == {name: id(part) for name, part in module.named_modules()}
    with pytest.raises(UsageError, match=r"phrase: .* does not reply to prompts"):
        explain(module, image, grid=2, prompt="a cat", phrase="cat")


def test_missing_prompt_or_text_encoder_is_reported(hub_models, folder):
    image = Image.new("RGB", (40, 50))
    with pytest.raises(
        UsageError, match=r"nothing to compare .* Set answer\.text \(prompt= in Python\)"
    ):
        explain(transformers.AutoModel.from_pretrained(folder / "clip"), image, grid=2)
    with pytest.raises(UsageError, match="No text encoder is known for test_vit"):
        explain(timm.create_model("test_vit"), torch.randn(3, 160, 160), grid=2, prompt="a cat")


def test_named_class_and_template_lists_are_resolved():
    assert (
        len(resolve_class_names("imagenet")) == 1000
        and resolve_class_names("imagenet")[1] == "goldfish"
    )
    assert (
        len(resolve_templates("openai", siglip=False))
        == len(resolve_templates(None, siglip=False))
        == 80
    )
    assert "itap of a {}." in resolve_templates("simple", siglip=True)
    assert resolve_templates(None, siglip=True) == ["This is a photo of {}."]


def test_timm_releases_map_to_compatible_text_encoders(monkeypatch):
    """The embedding size and the image size must agree in each pair."""
    monkeypatch.delitem(
        timm_clip.OPEN_CLIP_RELEASES, QUICK_GELU_RELEASE.replace("_quickgelu", ""), raising=False
    )
    known = {}
    for name in timm.list_pretrained("vit_*"):
        if pair := timm_clip.find_open_clip_release(name, open_clip):
            config, size = timm.get_pretrained_cfg(name), open_clip.get_model_config(pair[0])
            assert pair in open_clip.list_pretrained(), name
            assert config.input_size[1] == size["vision_cfg"]["image_size"], name
            assert config.num_classes in (0, size["embed_dim"]), name
            known[name] = pair
    assert known[QUICK_GELU_RELEASE] in [("ViT-B-32", "openai"), ("ViT-B-32-quickgelu", "openai")]
    assert known["vit_base_patch16_siglip_224.webli"] == ("ViT-B-16-SigLIP", "webli")
    assert known["vit_so400m_patch14_siglip_378.v2_webli"] == ("ViT-SO400M-14-SigLIP2-378", "webli")
    assert len(known) > 60
    assert not {"vit_base_patch32_clip_224.openai_ft_in1k", "vit_tiny_patch16_224"} & set(known)


def test_invalid_settings_raise_one_line_errors(models, folder, tmp_path, monkeypatch):
    clip, timm_options = models["clip"][0], models["timm"][0]
    transformers.ViTConfig().save_pretrained(tmp_path / "vit")
    (tmp_path / "one.txt").write_text("cat\n")
    for options, message in (
        (
            {"classes": ["cat"]},
            r"model\.classes=\['cat'\]: .*two classes or more, but this gives 1",
        ),
        ({"classes": f"{tmp_path}/one.txt"}, "one.txt': .*but this gives 1"),
        (
            {"classes": "cat,dog"},
            r"model\.classes=cat,dog: There is no such file\. .*'model.classes=\[cat,dog\]'",
        ),
        ({"classes": ["cat", 3]}, "3 is not a class name"),
        (
            {"templates": "a photo"},
            r"model\.templates='a photo': This is not a template\. Give .*\{\}",
        ),
        ({"templates": []}, r"model\.templates=\[\]: The list is empty\. Give"),
        ({"output": "scalar"}, "two logits"),
        ({"weights": "openai"}, "Remove model.weights"),
        (
            {"name": str(tmp_path / "vit")},
            "of the type 'vit', but model=clip supports only clip and siglip",
        ),
        ({"name": str(tmp_path / "none")}, "model.name=.*none"),
        ({"name": "open_clip:tiny-klip"}, "has no such model.*Similar names: tiny-clip"),
        ({"name": f"open_clip:local-dir:{tmp_path}"}, "model.name='open_clip:local-dir.*config"),
        (models["folder"][0] | {"weights": "openai"}, r"its own weights\. Remove model.weights"),
        ({"name": "vit_base_patch32_klip"}, "timm has no such model"),
        (
            {"name": "test_vit", "weights": "random"},
            "No text encoder is known for test_vit",
        ),
        (
            timm_options | {"weights": "random"},
            "weights=random: The embeddings of this encoder differ from those of tiny-clip",
        ),
    ):
        with pytest.raises(UsageError, match=message) as caught:
            Clip(**{**clip, "classes": NAMES, "templates": "a {}.", **options}).load()
        assert "\n" not in str(caught.value)
    for package, name, requirement in (
        ("transformers", "clip", "transformers"),
        ("open_clip", "timm", r"'pixel-quorum\[clip\]'"),
        ("open_clip", "open_clip", r"'pixel-quorum\[clip\]'"),
    ):
        with monkeypatch.context() as patch:
            patch.setitem(sys.modules, package, None)
            with pytest.raises(UsageError, match=f"pip install {requirement}"):
                Clip(**models[name][0], classes=NAMES, templates="a {}.").load()
    monkeypatch.setitem(sys.modules, "open_clip", None)
    with pytest.raises(UsageError, match=r"classes='imagenet' is a list from open_clip, .*pip"):
        Clip(**clip, classes="imagenet").load()


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["clip", "siglip"])
def test_transformers_clip_loads_as_dual_encoder(kind, hub_models, folder, tmp_path):
    x_BCHW = torch.randn(3, 3, SIZE, SIZE)
    with torch.no_grad():
        embeddings_BD = normalize(hub_models[kind].get_image_features(x_BCHW).pooler_output)
    torch.save({"prototypes": embeddings_BD}, tmp_path / "p.pt")
    model = DualEncoder(name=str(folder / kind), prototypes=f"{tmp_path}/p.pt", scale=1).load()
    assert_close(model.logits(x_BCHW), embeddings_BD @ embeddings_BD.T, atol=1e-4, rtol=0)
