"""Fine-tune a small network on identities of CelebA, and measure SMDL's Table 1 with it.

    python -m benchmarks.faces /data/celeba
    python -m benchmarks.faces /data/celeba --like-paper

The folder holds `img_align_celeba/` and `identity_CelebA.txt`, and may be a partial copy. The
network learns the 200 people with the most images, and every fifth image of a person is held out.
The table uses one held-out face of each person. The same command resumes the measurement, and
arguments of the form key=value are passed to every job.

The network of docs/papers.md recognises 74.4% of 1,200 held-out faces at 112 pixels. The searches
hide pixels in black, and both curves take 10 steps under grey. The paper's 28 x 28 cells form 98
groups, and ours form 28. We use our LIME. The lines with "shrunk" smooth SMDL's result for
insertion as the authors do. On 49 patches, `moxi_fast` leads HSIC with SMDL, the paper's best row,
by 0.083 [0.044, 0.117] for insertion and 0.041 [0.014, 0.066] for deletion.

`--like-paper` takes the paper's 98 groups. Its network flattens the last feature map instead of
averaging it, as ArcFace does, so that the head knows where a feature lies. It recognises 80.3%.
"""

import argparse
import json
import sys
from collections import defaultdict
from functools import partial
from pathlib import Path
from typing import Any

import timm
import torch
import webdataset
from PIL import Image
from safetensors.torch import save_file
from torch import Tensor, nn
from torchvision.transforms import v2

from benchmarks.reproduction.running import plan_measurement
from benchmarks.reproduction.smdl import define_face_table, define_fine_face_table
from benchmarks.reproduction.summary import format_results, summarize_line

MODEL = "mobilenetv3_large_100.ra_in1k"
N_PEOPLE = 200
HELD_OUT_EVERY = 5
SIDE = 112
FACE_BOX = (25, 57, 153, 185)
"""The square around the face in an aligned image of 178 x 218 pixels."""
N_EMBEDDING_FEATURES = 256
EPOCHS, BATCH_SIZE, LEARNING_RATE = 6, 32, 2e-3


def list_people(root: Path) -> list[list[Path]]:
    """Return the image files of each chosen person."""
    files_by_person = defaultdict[str, list[Path]](list)
    for line in (root / "identity_CelebA.txt").read_text(encoding="utf-8").splitlines():
        name, person = line.split()
        if (path := root / "img_align_celeba" / name).exists():
            files_by_person[person].append(path)
    return sorted(files_by_person.values(), key=len, reverse=True)[:N_PEOPLE]


def read_face(path: Path) -> Image.Image:
    """Crop a face, and resize it to the paper's size."""
    with Image.open(path) as image:
        return image.convert("RGB").resize((SIDE, SIDE), box=FACE_BOX)


def read_split(people: list[list[Path]], *, is_held_out: bool) -> tuple[Tensor, Tensor]:
    """Return the faces (N, C, H, W) of a split, with values from -1 to 1, and their labels."""
    faces = [
        (v2.functional.pil_to_tensor(read_face(path)), label)
        for label, paths in enumerate(people)
        for index, path in enumerate(paths)
        if (index % HELD_OUT_EVERY == 0) == is_held_out
    ]
    pixels_NCHW = torch.stack([pixels for pixels, _ in faces])
    return pixels_NCHW / 127.5 - 1, torch.tensor([label for _, label in faces])


def build_flattening_network(num_classes: int, pretrained: bool = False) -> nn.Module:
    """Build the network of `--like-paper`, whose embedding has weights for each position."""
    network: Any = timm.create_model(MODEL, pretrained=pretrained)
    body = nn.Sequential(network.conv_stem, network.bn1, network.blocks)
    with torch.no_grad():
        n_features = body.eval()(torch.zeros(1, 3, SIDE, SIDE)).numel()
    return nn.Sequential(
        body.train(),
        nn.Flatten(),
        nn.Linear(n_features, N_EMBEDDING_FEATURES),
        nn.BatchNorm1d(N_EMBEDDING_FEATURES),
        nn.Linear(N_EMBEDDING_FEATURES, num_classes),
    )


def train_network(faces_NCHW: Tensor, label_N: Tensor, flattens: bool) -> nn.Module:
    """Fine-tune all layers. No augmentation hides pixels, because that could favour a masking."""
    torch.manual_seed(0)
    build = build_flattening_network if flattens else partial(timm.create_model, MODEL)
    network = build(num_classes=int(label_N.max()) + 1, pretrained=True)
    network = network.to(memory_format=torch.channels_last)  # type: ignore[call-overload]
    augment = v2.Compose([v2.RandomHorizontalFlip(), v2.RandomCrop(SIDE, 4, padding_mode="edge")])
    batches = [
        batch for _ in range(EPOCHS) for batch in torch.randperm(len(label_N)).split(BATCH_SIZE)
    ]
    optimizer = torch.optim.AdamW(network.parameters(), weight_decay=0.05, fused=True)
    schedule = torch.optim.lr_scheduler.OneCycleLR(optimizer, LEARNING_RATE, len(batches))
    for index_B in batches:
        faces_BCHW = torch.stack([augment(face) for face in faces_NCHW[index_B]])
        optimizer.zero_grad()
        nn.functional.cross_entropy(network(faces_BCHW), label_N[index_B]).backward()
        optimizer.step()
        schedule.step()
    return network.eval()


def prepare_model_and_faces(root: Path, out: Path, flattens: bool) -> dict[str, float]:
    """Write the weights and a tar with one held-out face per person, and return the accuracy."""
    people = list_people(root)
    network = train_network(*read_split(people, is_held_out=False), flattens)
    weights = {name: tensor.contiguous() for name, tensor in network.state_dict().items()}
    save_file(weights, out / "faces.safetensors")
    with webdataset.TarWriter(str(out / "faces.tar")) as tar:
        for label, (path, *_) in enumerate(people):
            tar.write({"__key__": path.stem, "png": read_face(path), "cls": label})
    faces_NCHW, label_N = read_split(people, is_held_out=True)
    with torch.inference_mode():
        logits_NK = torch.cat([network(batch) for batch in faces_NCHW.split(BATCH_SIZE)])
    accuracy = float((logits_NK.argmax(1) == label_N).float().mean())
    return {"accuracy": accuracy, "n": len(label_N), "people": len(people)}


def main() -> None:
    """Train the network unless it is stored, and print its accuracy and the table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("celeba", type=Path, help="The folder of CelebA.")
    parser.add_argument("overrides", nargs="*", metavar="key=value", help="A setting of the jobs.")
    parser.add_argument("--images", type=int, help="The number of faces, instead of the planned.")
    parser.add_argument("--like-paper", action="store_true", help="Use 98 groups and positions.")
    parser.add_argument("--out", type=Path, default=Path("runs/faces"))
    options = parser.parse_intermixed_args()
    out = options.out.resolve() / ("flattened" if options.like_paper else "averaged")
    out.mkdir(parents=True, exist_ok=True)
    if not (record := out / "accuracy.json").exists():
        held_out = prepare_model_and_faces(options.celeba, out, options.like_paper)
        record.write_text(json.dumps(held_out), "utf-8")
    held_out = json.loads(record.read_bytes())
    print(f"The network recognises {held_out['accuracy']:.1%} of {held_out['n']} held-out faces.")

    table, model = define_face_table(), ["model=timm", f"model.name={MODEL}"]
    if options.like_paper:
        table = define_fine_face_table()
        model = [
            *("model=module", "model.name=benchmarks.paper_claims.faces.build_flattening_network"),
            *(f"+model.kwargs.num_classes={held_out['people']}", "plugins=[benchmarks]"),
        ]
    settings = [
        *("dataset=webdataset", "dataset.name=faces", f"dataset.shards='{out / 'faces.tar'}'"),
        *(*model, f"model.weights='{out / 'faces.safetensors'}'"),
        f"model.preprocessing.input_size=[3,{SIDE},{SIDE}]",
        "model.preprocessing.crop_pct=1.0",
        "model.output=softmax",
        *(f"model.preprocessing.{name}=[0.5,0.5,0.5]" for name in ("mean", "std")),
        *options.overrides,
    ]
    measurement = plan_measurement(table.lines, out, settings, options.images)
    failed_runs = measurement.compute_missing_rows()
    print(format_results(table.title, [summarize_line(measurement, line) for line in table.lines]))
    if failed_runs:
        sys.exit(f"These runs have failed: {', '.join(run.name for run in failed_runs)}.")


if __name__ == "__main__":
    main()
