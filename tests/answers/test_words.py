"""Explain the probability of words in a reply, for every supported vision-language model."""

import json
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from PIL import Image
from tokenizers import Tokenizer
from tokenizers.decoders import ByteLevel as Decoder
from tokenizers.models import BPE
from tokenizers.pre_tokenizers import ByteLevel
from transformers import PreTrainedTokenizerFast

from pipeline.answers import AnswerInput
from pipeline.answers.words import Words, compute_token_offsets, find_phrase_tokens
from pipeline.api import explain
from pipeline.data import Sample
from pipeline.data.reply_phrases import PHRASE_SEPARATOR, find_phrase_span, split_at_phrase
from pipeline.errors import UsageError
from pipeline.models import Model, language_inputs
from pipeline.models.language import LanguageModel
from pipeline.models.transformers import TransformersModel
from pipeline.reproductions.digits.images import PROMPT
from tests.support.tiny_language_models import KINDS, build_language_model

ROOT = Path(__file__).parents[2]
ASKED = "what is it ?"
SAID = "a cat on the mat"


def model(kind: str = "llava") -> Model:
    """Of images that are small for a model of any size."""
    network, processor = build_language_model(kind)
    known = language_inputs.translate_language_processor(processor)
    if known["input_size"][1] > 96:
        known["input_size"] = (3, 32, 32)
    return Model(module=LanguageModel(network, processor), preprocessing=known, name=kind)


def talk(kind: str) -> tuple[str, str]:
    """A question and an answer in words that it knows."""
    return ("which digits are there ?", "three seven one") if kind == "llava" else (ASKED, SAID)


def picture(asked: Model, seed: int = 0) -> Image.Image:
    pixels = np.random.default_rng(seed).integers(0, 256, (*asked.input_hw, 3), np.uint8)
    return Image.fromarray(pixels)


def questions(asked: Model, image: torch.Tensor, *answers: Words) -> list[Any]:
    return [one.question(asked, AnswerInput(image, None, "prediction")) for one in answers]


def by_hand(asked: Model, image: Image.Image, prompt: str, reply: str) -> torch.Tensor:
    """Probability of each token of a reply: the model called with what its own processor makes of
    a picture and the whole text."""
    network: Any = asked.module
    processor = network.inputs.processor
    size = {"do_resize": False}
    if hasattr(processor.image_processor, "do_image_splitting"):
        size["do_image_splitting"] = False
    text = network.build_prompt(prompt, torch.zeros(1, 3, *asked.input_hw)).text
    count = len(reply.split())
    if asked.name == "paligemma":  # its processor puts an end behind
        given = processor(images=image, text=text, suffix=reply, return_tensors="pt", **size)
        given.pop("labels")
        count += 1
    else:
        given = processor(images=image, text=f"{text} {reply}", return_tensors="pt", **size)
    logits_LV = network.network(**given).logits[0, -count - 1 : -1]
    p_TV = logits_LV.double().softmax(1)
    tokens_T = given["input_ids"][0, -count:]
    return p_TV.gather(1, tokens_T[:, None])[: len(reply.split()), 0]


@pytest.mark.parametrize("kind", KINDS)
def test_the_value_is_that_of_the_model_called_with_its_own_processor(kind):
    """Alone, and in a batch with longer and shorter prompts and replies about another image."""
    asked = model(kind)
    network: Any = asked.module
    words = talk(kind)
    longer = (f"{words[0]} {words[0]}", f"{words[1]} {words[1]}")
    pictures = [picture(asked, seed) for seed in (0, 1)]
    x_BCHW = torch.stack([asked.transform(one) for one in pictures])
    first, second = words[1].split()[:2]
    posed = questions(
        asked,
        x_BCHW[0],
        Words(prompt=words[0], reply=words[1]),
        Words(prompt=words[0], reply=words[1], phrase=f"{first} {second}"),
        Words(prompt=longer[0], reply=longer[1]),
        Words(prompt=words[0], reply=first),
    )
    short = by_hand(asked, pictures[0], *words)
    long = by_hand(asked, pictures[1], *longer)
    wanted = torch.stack([short.mean(), short[:2].mean(), long.mean(), short[0]]).float()
    rows = x_BCHW[[0, 0, 1, 0]]
    together = network.compute_values(rows, posed)
    alone = [network.compute_values(x[None], [one]) for x, one in zip(rows, posed, strict=True)]
    torch.testing.assert_close(together, wanted, atol=1e-5, rtol=0)
    torch.testing.assert_close(torch.cat(alone), wanted, atol=1e-5, rtol=0)
    assert abs(float(wanted[0] - wanted[2])) > 1e-4  # or a mixed batch would prove nothing
    seen_BCHW = x_BCHW[:1].requires_grad_()
    network.compute_values(seen_BCHW, posed[:1]).sum().backward()
    assert seen_BCHW.grad is not None and (seen_BCHW.grad != 0).float().mean() > 0.9


@pytest.mark.parametrize("kind", ["llava", "qwen2_vl", "paligemma"])
def test_its_own_answer_is_the_likeliest_token_at_a_time(kind):
    asked = model(kind)
    network: Any = asked.module
    x_CHW = asked.transform(picture(asked))
    prompt = network.build_prompt(ASKED, x_CHW[None])
    reply = network.generate_reply(x_CHW, prompt, max_tokens=4)
    assert 1 <= len(reply) <= 4
    assert network.image_token_ids
    for count in range(len(reply)):
        given = {"input_ids": torch.cat([prompt.ids_L, torch.tensor(reply[:count]).long()])}
        given |= {
            name: torch.cat([mark, mark.new_full((count,), int(kind == "paligemma"))])
            for name, mark in prompt.token_types.items()
        }
        given = {name: one[None] for name, one in given.items()} | dict(prompt.image_metadata)
        logits = network.network(
            pixel_values=network.inputs.arrange_pixels(x_CHW[None]), **given
        ).logits
        logits[..., network.image_token_ids] = -torch.inf  # an untrained model may want to say them
        assert int(logits[0, -1].argmax()) == reply[count]


def test_a_phrase_is_its_tokens_and_rows_say_which():
    asked = model("idefics3")
    x_CHW = asked.transform(picture(asked))
    (posed,) = questions(asked, x_CHW, Words(prompt=ASKED, reply=SAID, phrase="the mat"))
    assert posed.columns == {
        "answer": "words",
        "prompt": ASKED,
        "reply": SAID,
        "phrase": "the mat",
        "span": [3, 4],
    }
    with pytest.raises(ValueError, match=r"'a cat on the mat' does not contain the phrase 'dog'"):
        questions(asked, x_CHW, Words(prompt=ASKED, reply=SAID, phrase="dog"))
    with pytest.raises(ValueError, match="contains the model's placeholder token for an image"):
        questions(asked, x_CHW, Words(prompt=ASKED, reply=f"a <image> {SAID}"))
    with pytest.raises(ValueError, match="is empty"):
        questions(asked, x_CHW, Words(prompt=ASKED, reply=" "))


@pytest.mark.parametrize(
    ("phrase", "tokens"),
    [("cat", (2, 4)), ("\u00e9", (6, 7)), ("\U0001f408", (9, 12)), ("\U0001f408 on", (9, 15))],
)
def test_a_character_may_be_several_tokens(phrase, tokens):
    """Here every byte is one."""
    letters = {letter: at for at, letter in enumerate(sorted(ByteLevel.alphabet()))}
    made = Tokenizer(BPE(letters, []))
    made.pre_tokenizer, made.decoder = ByteLevel(add_prefix_space=False), Decoder()  # type: ignore[assignment]
    words = PreTrainedTokenizerFast(tokenizer_object=made)
    inputs = language_inputs.LanguageInputs(SimpleNamespace(tokenizer=words))
    said = "a cat \u00e9 \U0001f408 on"
    first, last = tokens
    ends = compute_token_offsets(inputs, words(said)["input_ids"])
    assert find_phrase_tokens(said, ends, phrase) == range(first, last + 1)


def test_words_that_do_not_need_the_image_are_left_out():
    """Of a longer phrase; what remains is told, and its value is the mean over it."""
    asked = model("idefics3")
    network: Any = asked.module
    x_CHW = asked.transform(picture(asked))
    both_BCHW = torch.stack([x_CHW, torch.zeros_like(x_CHW)])
    each = questions(asked, x_CHW, *(Words(reply=SAID, phrase=word) for word in SAID.split()))
    p_BT = torch.stack([network.compute_values(both_BCHW, [one] * 2) for one in each], 1)
    gain_T = p_BT[0] - p_BT[1]
    order = gain_T.argsort(descending=True).tolist()
    assert gain_T[order[1]] > 0
    gain = float(gain_T[order[1:3]].clamp(min=0).mean())
    (posed,) = questions(asked, x_CHW, Words(reply=SAID, gain=gain))
    kept = sorted(order[:2])
    assert kept[1] - kept[0] > 1  # with a gap, or there is less to tell
    assert posed.columns["span"] == [kept[0], kept[0], kept[1], kept[1]]
    assert posed.columns["phrase"] == PHRASE_SEPARATOR.join(SAID.split()[at] for at in kept)
    value = network.compute_values(x_CHW[None], [posed])
    torch.testing.assert_close(value[0], p_BT[0, kept].mean(), atol=1e-6, rtol=0)
    with pytest.raises(ValueError, match=r"No word gains more than answer\.gain=0\.99"):
        questions(asked, x_CHW, Words(reply=SAID, gain=0.99))


def test_parts_of_a_reply_are_marked_in_their_order():
    said = "a cat on a mat, a mat"
    assert split_at_phrase(said, f"cat{PHRASE_SEPARATOR}mat") == [
        "a ",
        "cat",
        " on a ",
        "mat",
        ", a mat",
    ]
    assert split_at_phrase(said, said) == ["", said, ""]
    assert split_at_phrase(f"a{PHRASE_SEPARATOR}b", f"a{PHRASE_SEPARATOR}b") == [
        "",
        f"a{PHRASE_SEPARATOR}b",
        "",
    ]


@pytest.mark.parametrize(
    ("phrase", "said", "there"),
    [
        ("car", "The carpet and the car.", "The carpet and the [car]."),
        ("car", "Car on a carpet", "[Car] on a carpet"),
        ("cat", "A Cat is no cat", "A Cat is no [cat]"),
        ("red  car ", "a Red\ncar", "a [Red\ncar]"),
        ("pet", "A Carpet", "A Car[pet]"),
        ("\u732b", "\u9ed2\u732b\u3067\u3059", "\u9ed2[\u732b]\u3067\u3059"),
        ("(a+", "x (a+ b", "x [(a+] b"),
        ("dog", "a cat", None),
        (" ", "a cat", None),
    ],
)
def test_a_phrase_is_found_as_a_person_finds_it(phrase, said, there):
    found = find_phrase_span(said, phrase)
    marked = found and f"{said[: found[0]]}[{said[slice(*found)]}]{said[found[1] :]}"
    assert marked == there


def sample(**said: Any) -> Sample:
    members = {"json": json.dumps(said).encode()}
    return Sample(shard="s", key="k", encoded=b"", label=None, members=members)


def test_a_data_set_says_what_is_explained():
    asked = model("idefics3")
    x_CHW = asked.transform(picture(asked))
    whole = AnswerInput(x_CHW, sample(prompt=ASKED, answer=SAID, phrase="cat"), "label")
    assert Words().question(asked, whole).columns["span"] == [1, 1]
    assert Words(phrase="mat").question(asked, whole).columns["span"] == [4, 4]
    with pytest.raises(ValueError, match="k: Its JSON has no text field 'answer'"):
        Words().question(asked, whole._replace(sample=sample(caption=SAID)))
    with pytest.raises(UsageError, match="A language model has no classes"):
        Words().question(asked, whole._replace(target=3))


@pytest.mark.thorough
def test_a_folder_is_explained_in_a_line(tmp_path):
    """By its name and as a module; the order is that of the values, found by hand."""
    network, processor = build_language_model("llava")
    network.save_pretrained(tmp_path / "reader")
    processor.save_pretrained(tmp_path / "reader")
    asked = TransformersModel(name=str(tmp_path / "reader")).load()
    image = picture(asked)
    said = {"prompt": PROMPT, "answer": Words(reply="three seven")}
    found = explain(str(tmp_path / "reader"), image, grid=2, phrase="seven", **said)
    whole = by_hand(asked, image, PROMPT, "three seven")[1]
    curve = found.curves[0]["insertion"]
    np.testing.assert_allclose(curve.probability[-1], whole, atol=1e-5)
    assert found.said[0]["phrase"] == "seven"
    given = explain(network, image, grid=2, phrase="seven", transform=processor, **said)
    np.testing.assert_allclose(given.curves[0]["insertion"].probability, curve.probability)
    with pytest.raises(UsageError, match="transform=<its processor>"):
        explain(build_language_model("llava")[0], image)
    with pytest.raises(UsageError, match=r"dtype=torch\.bfloat16"):
        explain(network.half(), image, transform=processor)


@pytest.mark.thorough
def test_the_example_of_the_readme_runs(tmp_path, monkeypatch):
    """With a small model for LLaVA, and a word of its own answer."""
    (code,) = re.findall(
        r"```python\n([^`]*phrase=[^`]*)```", (ROOT / "docs" / "models.md").read_text()
    )
    network, processor = build_language_model("llava")
    network.save_pretrained(tmp_path / "llava")
    processor.save_pretrained(tmp_path / "llava")
    picture(model()).save(tmp_path / "photo.jpg")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Image.Image, "show", lambda self: None)
    place, prompt = str(tmp_path / "llava"), "What is this?"
    assert prompt in code
    own = explain(place, "photo.jpg", method="random_0", grid=2, prompt=prompt)
    word = own.said[0]["reply"].split()[0]
    small = code.replace("HuggingFaceTB/SmolVLM-256M-Instruct", place)
    there: dict[str, Any] = {}
    exec(small.replace('"cat"', repr(word)).replace('"photo.jpg"', '"photo.jpg", grid=2'), there)
    assert there["found"].said[0]["phrase"] == word
    assert sorted(there["found"].order[0]) == [0, 1, 2, 3]


@pytest.mark.parametrize("kind", KINDS)
def test_cam_methods_read_the_image_where_each_prompt_has_it(kind):
    asked = model(kind)
    network: Any = asked.module
    x_CHW = asked.transform(picture(asked))
    question, reply = talk(kind)
    usual = network.build_prompt(question, x_CHW[None])
    given = [Words(prompt=one, reply=reply) for one in (question, f"{question} {usual.text}")]
    posed = questions(asked, x_CHW, *given)
    found = asked.feature_map
    assert found.layer.endswith("layers.1.input_layernorm")
    ids = [[*one.prompt.ids_L.tolist(), 0, 0] for one in posed]
    most = max(map(len, ids))
    place_BLD = torch.arange(most).expand(2, -1)[..., None]
    with network.use_questions(posed):
        place_Bhw = found.layout.to_maps(place_BLD)[:, 0]
    wanted = [[at for at, one in enumerate(row) if one in network.image_token_ids] for row in ids]
    assert place_Bhw.flatten(1).tolist() == wanted
    assert wanted[0][0] < wanted[1][0] and place_Bhw.shape[1] == place_Bhw.shape[2]
    order = explain(asked, x_CHW[None], method="gradcam", grid=2, answer=given[0]).order[0]
    assert sorted(order) == [0, 1, 2, 3]


def test_a_wholly_hidden_image_is_an_image():
    """The model itself takes one of zeros for none, and fails or mixes up the others' images."""
    asked = model("idefics3")
    x_CHW = asked.transform(picture(asked))
    posed = questions(asked, x_CHW, Words(prompt=ASKED, reply=SAID))
    network: Any = asked.module
    hidden_CHW = torch.zeros_like(x_CHW)
    mixed_2 = network.compute_values(torch.stack([hidden_CHW, x_CHW]), posed * 2)
    alone = [network.compute_values(one[None], posed) for one in (hidden_CHW + 1e-5, x_CHW)]
    torch.testing.assert_close(mixed_2, torch.cat(alone), atol=1e-5, rtol=0)
    assert abs(float(mixed_2[0] - mixed_2[1])) > 1e-5


def test_log_probabilities_are_of_32_bits():
    asked = model("idefics3")
    x_CHW = asked.transform(picture(asked))
    posed = questions(asked, x_CHW, Words(prompt=ASKED, reply=SAID))
    network: Any = asked.module
    exact = network.compute_values(x_CHW[None], posed)
    rough = network.to(torch.bfloat16).compute_values(x_CHW[None].bfloat16(), posed)
    assert rough.dtype == torch.float32
    torch.testing.assert_close(rough, exact, atol=0.03, rtol=0)
