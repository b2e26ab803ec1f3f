"""Write a shard of ImageNet images, some of which get a watermark that models mistake for a carton.

The watermark is three lines of semi-transparent Chinese text. ImageNet models associate such text
with the class "carton". The keys of the watermarked images start with `marked`.

    python -m benchmarks.watermark 'data/imagenet/val/*.tar' wqy-zenhei.ttc data/marked.tar
"""

import argparse
from glob import glob
from itertools import islice

import numpy as np
import webdataset
from PIL import Image, ImageDraw, ImageFont, ImageOps

IMAGE_SIDE = 236
"""The side of the stored images. ResNet-18's preprocessing keeps the central 224 pixels."""
WATERMARK_TEXT = "纸箱包装厂家"
"""The text means "carton packaging manufacturer"."""


def render_watermark(font_path: str) -> Image.Image:
    """Render the watermark as a mask of 50% opacity. The font must have Chinese characters."""
    mask = Image.new("L", (IMAGE_SIDE, IMAGE_SIDE))
    font = ImageFont.truetype(font_path, 36)
    for top in (40, 98, 156):
        ImageDraw.Draw(mask).text((10, top), WATERMARK_TEXT, fill=128, font=font)
    return mask


def main() -> None:
    """Copy the first images into a new shard, and watermark a random subset of them."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("shards", help="A glob pattern of ImageNet shards.")
    parser.add_argument("font", help="A font file that has Chinese characters.")
    parser.add_argument("to", help="The tar file to write.")
    parser.add_argument("--images", type=int, default=502, help="The total number of images.")
    parser.add_argument("--marked", type=int, default=100, help="The images with a watermark.")
    options = parser.parse_args()
    watermark = render_watermark(options.font)
    is_marked_n = np.random.default_rng(0).permutation(options.images) < options.marked
    samples = webdataset.WebDataset(sorted(glob(options.shards)), shardshuffle=False).decode("pil")
    with webdataset.TarWriter(options.to) as tar:
        for index, sample in enumerate(islice(samples, options.images)):
            image = ImageOps.fit(sample["jpg"], (IMAGE_SIDE, IMAGE_SIDE))
            if is_marked_n[index]:
                image.paste("white", mask=watermark)
            prefix = "marked" if is_marked_n[index] else "plain"
            tar.write({"__key__": f"{prefix}{index:03}", "png": image, "cls": sample["cls"]})


if __name__ == "__main__":
    main()
