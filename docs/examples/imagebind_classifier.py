"""Explain which parts of a photograph match a text or a sound, with ImageBind.

ImageBind (https://github.com/facebookresearch/ImageBind), which you install yourself, embeds
images, texts and sounds in one space. Its code and weights have a non-commercial licence
(CC BY-NC 4.0). It averages three clips of each sound, and its embeddings include a logit scale.
That scale differs between texts and sounds, so do not mix them in one module.

`target=0` explains the first text or sound. For a single text or sound, give `output="scalar"`
instead, which explains the scaled similarity. To compare methods on a folder, install ImageBind
for the Ray workers too, and call:

    compare_methods(
        sound_model, "photos/", transform=transform, out="runs/sound",
        settings=["target=0", "model.output=softmax"],
    )

This example was not run with ImageBind's released weights. With a smaller version of its network
and random weights, the curves equal those of a plain PyTorch loop.
"""

import torch
from imagebind import data
from imagebind.models.imagebind_model import imagebind_huge
from torchvision import transforms

from pixel_quorum import explain


class ImageBindClassifier(torch.nn.Module):
    """Make each text or sound in `references` a class."""

    def __init__(self, network, modality, references):
        super().__init__()
        self.network = network.eval()  # In training mode, a sound's embedding is random.
        with torch.no_grad():
            embeddings = network({modality: references})[modality]
        self.head = torch.nn.Linear(embeddings.shape[1], len(embeddings), bias=False)
        self.head.weight = torch.nn.Parameter(embeddings)

    def forward(self, images):
        """Return the scaled similarity of each image to each text or sound."""
        return self.head(self.network({"vision": images})["vision"])


transform = transforms.Compose(
    [
        transforms.Resize(224, transforms.InterpolationMode.BICUBIC),
        transforms.CenterCrop(224),
        transforms.ToTensor(),
        transforms.Normalize(
            (0.48145466, 0.4578275, 0.40821073), (0.26862954, 0.26130258, 0.27577711)
        ),
    ]
)
network = imagebind_huge(pretrained=True)
texts = data.load_and_transform_text(["A dog.", "A car.", "A bird."], "cpu")
sounds = data.load_and_transform_audio_data(["dog.wav", "car.wav", "bird.wav"], "cpu")
text_model = ImageBindClassifier(network, "text", texts)
sound_model = ImageBindClassifier(network, "audio", sounds)
by_text = explain(text_model, "photo.jpg", target=0, transform=transform, output="softmax")
by_sound = explain(sound_model, "photo.jpg", target=0, transform=transform, output="softmax")
