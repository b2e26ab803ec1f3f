"""A dual encoder works like any classifier. Its logits are scaled cosines to prototypes."""

import numpy as np
import pytest
import timm
import torch
from safetensors.torch import save_file
from torch.nn.functional import normalize
from torch.testing import assert_close

from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.core.components import compute_fingerprint
from pixel_quorum.data.decoding.images import decode_image
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.jobs.training.features import extract_labelled_features
from pixel_quorum.jobs.training.prototypes import compute_prototypes, train_prototypes
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.models.prototypes import read_prototypes
from pixel_quorum.models.timm import TimmModel, find_quickgelu_architecture
from pixel_quorum.studies.base import work
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.games import compute_masked_logits, prepare_masking

pytestmark = pytest.mark.usefixtures("one_thread")

CLASSES = 5
ENCODERS = {
    "vit, pooled": ("test_vit", {"num_classes": 0}, 64),
    "vit, projected": ("test_vit", {"num_classes": 32}, 32),
    "vit, average": ("test_vit", {"num_classes": 0, "global_pool": "avg"}, 64),
    "resnet": ("test_resnet", {"num_classes": 0}, 96),
    "efficientnet": ("test_efficientnet", {"num_classes": 0}, 256),
    "resnet, classifier off": ("test_resnet", {}, 96),
    "convnext, projected": ("test_convnext", {"num_classes": 16}, 16),
    "resnet, attention pool": ("resnet50_clip", {}, 1024),
    "two heads": ("deit_tiny_distilled_patch16_224", {"depth": 1}, 1000),
}


def draw_prototypes(width: int, count: int = CLASSES) -> torch.Tensor:
    return torch.randn(count, width, generator=torch.Generator().manual_seed(0))


@pytest.fixture
def build_settings(tmp_path):
    """A function that saves random prototypes and returns the settings of a dual encoder."""

    def build(name="test_vit", kwargs=None, width=64, **settings) -> dict:
        path = tmp_path / "prototypes.safetensors"
        save_file({"prototypes": draw_prototypes(width)}, path)
        kwargs = {"num_classes": 0} if kwargs is None else kwargs
        return {
            "name": name, "kwargs": kwargs, "weights": "random", "prototypes": str(path), **settings
        }  # fmt: skip

    return build


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("encoder", ENCODERS)
def test_logits_are_scaled_cosines_to_the_prototypes(encoder, build_settings):
    name, kwargs, width = ENCODERS[encoder]
    pooled = encoder.endswith("off")
    loader = DualEncoder(**build_settings(name, kwargs, width, scale=20.0, pooled=pooled))
    model, embedder = loader.load(), loader.embedder()
    x_BCHW = torch.randn(2, *model.preprocessing["input_size"])
    with torch.no_grad():
        embedding_BD = embedder.logits(x_BCHW)
        expected = 20 * normalize(embedding_BD) @ normalize(draw_prototypes(width)).T
        assert model.has_features
        assert_close(model.module(x_BCHW), expected, atol=1e-4, rtol=1e-4)
        assert_close(model.encode(x_BCHW), embedding_BD, atol=1e-4, rtol=1e-4)
        assert_close(model.logits(x_BCHW), expected, atol=1e-4, rtol=1e-4)
        assert_close(model.classify(3 * embedding_BD), expected, atol=1e-4, rtol=1e-4)
    assert model.name == f"{name}@{model.weights_hash[:8]}"


@pytest.mark.parametrize("encoder", [name for name in ENCODERS if name.startswith("vit")])
def test_token_drop_with_everything_visible_is_the_plain_forward(encoder, build_settings):
    name, kwargs, width = ENCODERS[encoder]
    model = DualEncoder(**build_settings(name, kwargs, width)).load()
    image_CHW = torch.randn(model.preprocessing["input_size"])
    grid = model.module.patch_embed.grid_size[0]
    prepared_image = prepare_masking(
        model, TokenDrop(), image_CHW, PatchGrid(grid=grid).cut(*model.input_hw)
    )
    all_visible = torch.ones(1, grid**2, dtype=torch.bool)
    with torch.inference_mode():
        plain = model.module(image_CHW[None])
    assert_close(
        compute_masked_logits(model, TokenDrop(), prepared_image, all_visible),
        plain,
        atol=1e-3,
        rtol=1e-3,
    )
    assert compute_masked_logits(model, TokenDrop(), prepared_image, ~all_visible).isfinite().all()


@pytest.mark.parametrize("name", ["test_vit", "test_resnet"])
def test_gradcam_and_masking_work_on_dual_encoder(name, build_settings):
    model = DualEncoder(
        **build_settings(name, width={"test_vit": 64, "test_resnet": 96}[name])
    ).load()
    assert model.feature_layer == TimmModel(name=name, weights="random").load().feature_layer
    x_BCHW = torch.randn(2, *model.preprocessing["input_size"])
    assert GradCam().heatmaps(model, x_BCHW, [1, 3]).isfinite().all()
    prepared_image = prepare_masking(
        model, Zero(), x_BCHW[0], PatchGrid(grid=2).cut(*model.input_hw)
    )
    result = compute_masked_logits(
        model, Zero(), prepared_image, torch.ones(1, 4, dtype=torch.bool)
    )
    assert_close(result, model.logits(x_BCHW[:1]).detach(), atol=1e-4, rtol=1e-4)


@pytest.mark.slow
def test_weights_hash_depends_on_prototypes_and_not_file_format(build_settings, tmp_path):
    options = build_settings()
    reference = DualEncoder(**options).load()
    P_KD = draw_prototypes(64)
    np.save(tmp_path / "a.npy", P_KD.double().numpy())
    np.savez(tmp_path / "a.npz", anything=P_KD.numpy())
    torch.save(P_KD, tmp_path / "a.pt")
    torch.save({"prototypes": normalize(P_KD)}, tmp_path / "b.pt")
    for name in ("a.npy", "a.npz", "a.pt", "b.pt"):
        other = DualEncoder(**options | {"prototypes": str(tmp_path / name)}).load()
        assert_close(other.module.head[1].weight, reference.module.head[1].weight)
    assert (
        DualEncoder(**options | {"prototypes": str(tmp_path / "a.pt")}).load().name
        == reference.name
    )
    np.save(tmp_path / "other.npy", P_KD.flip(0).numpy())
    changed = [{"scale": 50.0}, {"normalise": False}, {"prototypes": str(tmp_path / "other.npy")}]
    hashes = {DualEncoder(**options | change).load().weights_hash for change in changed}
    assert len(hashes | {reference.weights_hash}) == 4


def test_fingerprint_depends_on_prototypes_and_not_their_path(build_settings, tmp_path):
    torch.save(draw_prototypes(64), tmp_path / "same.pt")
    torch.save(draw_prototypes(64).flip(0), tmp_path / "other.pt")

    def fingerprint_run(**changed) -> str:
        model = {
            "_target_": "pixel_quorum.models.dual_encoder.DualEncoder",
            **build_settings(),
            **changed,
        }
        settings = {
            "model": model,
            "methods": {"x": {}},
            "engine": {"precision": "fp32"},
            "dataset": {
                "_target_": "pixel_quorum.data.shards.Shards", "name": "x", "shards": "x.tar",
                "label": "cls", "exif": False,
            },
            "target": "prediction",
        }  # fmt: skip
        return compute_fingerprint(
            work.open_dataset_for_model(settings, work.load_configured_model(settings, "cpu"))[-1]
        )

    assert fingerprint_run() == fingerprint_run(prototypes=str(tmp_path / "same.pt"))
    others = [
        fingerprint_run(prototypes=str(tmp_path / "other.pt")),
        fingerprint_run(scale=50.0),
        fingerprint_run(normalise=False),
    ]
    assert len({fingerprint_run(), *others}) == 4


def test_invalid_prototypes_raise_one_line_errors(build_settings, tmp_path):
    options = build_settings()
    zero, single_row = draw_prototypes(64), draw_prototypes(64)[:1]
    zero[3] = 0
    files = {
        "three.npz": {"a": draw_prototypes(64), "b": draw_prototypes(64), "c": single_row},
        "flat.npy": draw_prototypes(64)[0],
        "one.npy": single_row,
        "whole.npy": draw_prototypes(64).long(),
        "zero.npy": zero,
        "object.npy": np.array([{}], dtype=object),
        "wide.npy": draw_prototypes(65),
    }
    for name, content in files.items():
        if name.endswith("npz"):
            np.savez(tmp_path / name, **content)
        else:
            np.save(tmp_path / name, content)
    torch.save({"x": "text"}, tmp_path / "text.pt")
    (tmp_path / "text.txt").write_text("1 2 3")
    (tmp_path / "broken.safetensors").write_text("")
    for name, message in {
        "nowhere.npy": "no such file",
        "three.npz": "holds .*'a'.*'b'.*'c'",
        "flat.npy": r"of shape \(64,\)",
        "one.npy": r"of shape \(1, 64\).*two classes",
        "whole.npy": r"torch\.int64",
        "zero.npy": "Row 3 is zero or not finite",
        "object.npy": "cannot be read: .*allow_pickle",
        "wide.npy": r"shape \(5, 65\), but an embedding of test_vit has shape \(1, 64\)",
        "text.pt": "values that are not tensors",
        "text.txt": r"\.txt is not supported\. Give a \.npy",
        "broken.safetensors": "cannot be read",
    }.items():
        with pytest.raises(UsageError, match=rf"model\.prototypes='.*{name}'.*{message}") as caught:
            DualEncoder(**options | {"prototypes": str(tmp_path / name)}).load()
        assert "\n" not in str(caught.value)
    with pytest.raises(UsageError, match=r"model\.scale=-1"):
        DualEncoder(**options | {"scale": -1})
    with pytest.raises(UsageError, match=r"resnet81.*Similar names"):
        DualEncoder(**options | {"name": "resnet81"}).load()


@pytest.mark.slow
def test_open_clip_prefix_selects_open_clip_encoder(build_settings):
    options = build_settings("open_clip:RN50", {}, 1024)
    try:
        import open_clip  # noqa: F401
    except ImportError:
        with pytest.raises(UsageError, match=r"pip install 'pixel-quorum\[clip\]'"):
            DualEncoder(**options).load()
        return
    model = DualEncoder(**options).load()
    assert model.has_features and model.input_hw == (224, 224)
    with torch.no_grad():
        assert model.logits(torch.randn(1, 3, 224, 224)).shape == (1, CLASSES)
    for invalid, message in (
        ({"weights": "hub"}, r"pretrained tag\. Tags of this model: openai"),
        ({"name": "open_clip:RN51"}, r"has no such model\. .*Similar names: RN50"),
        ({"weights": "nothing"}, "'nothing': There is no such file"),
    ):
        with pytest.raises(UsageError, match=message):
            DualEncoder(**options | invalid).load()


@pytest.fixture(scope="module")
def crops(photographs, tmp_path_factory) -> dict[str, str]:
    """Tars of random crops of the demo photographs, each photograph a class."""
    rng = np.random.default_rng(0)
    folder, shards = tmp_path_factory.mktemp("crops"), {}
    for part, count in (("train", 3), ("test", 2)):
        members = {}
        for label, encoded in enumerate(photographs.values()):
            image = decode_image(encoded)
            width, height = (int(0.7 * side) for side in image.size)
            for index in range(count):
                x, y = (
                    int(rng.integers(0, n)) for n in (image.width - width, image.height - height)
                )
                crop = image.crop((x, y, x + width, y + height))
                members[f"{label}-{index}.jpg"] = encode(crop)
                members[f"{label}-{index}.cls"] = str(label).encode()
        shards[part] = str(write_tar(folder / f"{part}.tar", members))
    return shards


@pytest.mark.slow
@pytest.mark.parametrize("centre", [True, False])
@pytest.mark.parametrize(("weights", "min_accuracy"), [("hub", 0.9), ("random", 0.7)])
def test_prototypes_of_images_recognise_their_crops(
    weights, min_accuracy, centre, crops, tmp_path, capsys, request
):
    """Trained features must classify at least 15 of the 16 held-out crops correctly.

    The random weights keep the job tested on machines without the hub. Their features capture
    little more than colour and texture, so they need only 12 of 16. Guessing would get 2.
    """
    if weights == "hub":
        request.getfixturevalue("resnet18")  # Skips the test if the weights are unavailable.
    encoder = {"name": "resnet18.a1_in1k", "weights": weights, "pooled": True}
    out = tmp_path / "prototypes.safetensors"
    model = [f"model.{key}={str(value).lower()}" for key, value in encoder.items()]
    options = ["dataset.name=crops", f"dataset.shards={crops['train']}", f"out={out}"]
    run_job_inline("prototypes", *model, *options, f"centre={str(centre).lower()}")
    heading, *details, result = capsys.readouterr().out.splitlines()
    assert heading == "Dataset crops: 24 images in 1 tar"
    assert all(line.startswith("  ") for line in details)
    assert result == f"{out}: 8 prototypes of size 512 from 24 images"
    classifier = DualEncoder(**encoder, prototypes=str(out)).load()
    test = extract_labelled_features(
        classifier, Shards(name="x", shards=crops["test"]), classifier.logits
    )
    assert (test.features_MD.argmax(1) == test.labels_M).float().mean() > min_accuracy
    shared = read_prototypes(str(out)).mean(0).norm()
    assert (shared < 0.3) == centre  # Centred prototypes point away from each other.


def test_a_head_records_its_size_its_scale_and_its_pooling(crops, tmp_path):
    encoder = {"name": "test_resnet", "weights": "random"}
    training = {"pooled": True, "scale": 30, "preprocessing": {"input_size": [3, 32, 32]}}
    out = str(tmp_path / "head.safetensors")
    words = ["model.name=test_resnet", "model.weights=random", "model.pooled=true", f"out={out}"]
    words += ["model.scale=30", "model.preprocessing.input_size=[3,32,32]"]
    run_job_inline("prototypes", *words, "dataset.name=crops", f"dataset.shards={crops['test']}")
    model = DualEncoder(**encoder, prototypes=out).load()
    assert model.input_hw == (32, 32) and model.facts["crop"].source == "recorded"
    assert (
        model.weights_hash == DualEncoder(**encoder, **training, prototypes=out).load().weights_hash
    )
    assert (
        model.weights_hash != DualEncoder(**encoder, scale=100, prototypes=out).load().weights_hash
    )


def test_centred_prototypes_are_orthogonal_to_shared_direction():
    embeddings_MD = torch.randn(12, 7) + 3
    labels_M = torch.arange(12) % 4
    P_KD = compute_prototypes(embeddings_MD, labels_M, centre=True)
    units_MD = normalize(embeddings_MD)
    means_KD = torch.stack([units_MD[labels_M == k].mean(0) for k in range(4)])
    shared_D = normalize(means_KD.mean(0), dim=0)
    assert_close(P_KD @ shared_D, torch.zeros(4), atol=1e-6, rtol=0)
    residual_MD = units_MD - (units_MD @ shared_D)[:, None] * shared_D
    assert_close(units_MD @ P_KD.T, residual_MD @ P_KD.T, atol=1e-5, rtol=0)
    assert_close(
        compute_prototypes(embeddings_MD, labels_M, centre=False),
        normalize(means_KD),
        atol=1e-6,
        rtol=0,
    )


def test_training_separates_classes_that_their_means_confuse():
    """The first axis holds the class plus noise, and the second axis holds that noise alone."""
    labels_M = torch.arange(200) % 2
    noise_M = torch.randn(200, generator=torch.Generator().manual_seed(0))
    embeddings_MD = torch.stack([labels_M - 0.5 + noise_M, noise_M, torch.full((200,), 3)], 1)
    means_KD = compute_prototypes(embeddings_MD, labels_M, centre=True)
    trained_KD = train_prototypes(means_KD, embeddings_MD, labels_M, scale=30)
    assert ((embeddings_MD @ means_KD.T).argmax(1) == labels_M).float().mean() < 0.8
    assert torch.equal((embeddings_MD @ trained_KD.T).argmax(1), labels_M)
    assert_close(trained_KD.norm(dim=1), torch.ones(2))


def test_prototypes_need_every_class_and_a_dual_encoder(crops, tmp_path):
    with pytest.raises(UsageError, match=r"1 of classes 0 to 2 have no image, such as 1\."):
        compute_prototypes(torch.ones(2, 3), torch.tensor([0, 2]), centre=False)
    with pytest.raises(UsageError, match="images of at least two classes"):
        compute_prototypes(torch.ones(2, 3), torch.tensor([0, 0]), centre=False)
    options = ["dataset.name=x", f"dataset.shards={crops['test']}", "model.name=test_vit"]
    options += ["model.weights=random"]
    with pytest.raises(
        UsageError, match=r"out=a\.npy: The output must be the path of a \.safetensors file"
    ):
        run_job_inline("prototypes", *options, "out=a.npy")
    write_tar(tmp_path / "bare.tar", {"a.jpg": b"no image"})
    with pytest.raises(UsageError, match="None of the 1 samples is a readable image with a label"):
        run_job_inline(
            "prototypes", *options[:1], *options[2:], f"dataset.shards={tmp_path}/bare.tar"
        )
    two_head_options = {
        "name": "deit_tiny_distilled_patch16_224",
        "weights": "random",
        "kwargs": {"depth": 1},
    }
    with pytest.raises(
        UsageError, match=r"model\.pooled=true: .* does not end in a single classifier"
    ):
        DualEncoder(**two_head_options, prototypes="x.npy", pooled=True).embedder()


@pytest.mark.parametrize(
    ("name", "quick"),
    [
        ("vit_base_patch32_clip_224.openai", True),
        ("hf-hub:timm/vit_base_patch32_clip_224.openai", True),
        ("vit_base_patch16_clip_224.dfn2b", True),
        ("vit_large_patch14_clip_224.metaclip_400m", True),
        ("vit_base_patch32_clip_quickgelu_224.openai", False),
        ("vit_base_patch32_clip_224.openai_ft_in1k", False),
        ("vit_base_patch32_clip_224.laion2b_e16", False),
        ("vit_base_patch32_clip_224", False),
        ("vit_tiny_patch16_224.augreg_in21k_ft_in1k", False),
    ],
)
def test_quick_gelu_releases_are_recognised(name, quick):
    assert bool(find_quickgelu_architecture(name)) == quick


def test_weights_get_the_activation_they_were_trained_with(tmp_path):
    """Both names load the same architecture."""
    small = {"depth": 1, "embed_dim": 32, "num_heads": 2, "num_classes": 5}
    quick_gelu_name = "vit_base_patch32_clip_quickgelu_224.openai"
    module, file = timm.create_model(quick_gelu_name, **small).eval(), str(tmp_path / "w.pth")
    torch.nn.init.normal_(module.head.weight)
    torch.save(module.state_dict(), file)
    x_BCHW = torch.randn(1, 3, 224, 224)
    for name in (quick_gelu_name, quick_gelu_name.replace("_quickgelu", "")):
        model = TimmModel(name=name, weights=file, kwargs=small).load()
        with torch.inference_mode():
            torch.testing.assert_close(model.logits(x_BCHW), module(x_BCHW), rtol=1e-4, atol=1e-5)
        assert model.module.pretrained_cfg["architecture"] == quick_gelu_name.partition(".")[0]
