"""ImageNet photographs, some of them under three lines of half-transparent Chinese characters,
which ImageNet models take for a carton's. Their keys begin with `marked`.

    python -m benchmarks.watermark 'data/imagenet/val/*.tar' wqy-zenhei.ttc data/marked.tar
"""

import argparse
from glob import glob
from itertools import islice

import numpy as np
import webdataset
from PIL import Image, ImageDraw, ImageFont, ImageOps

SIDE = 236
"""Of which ResNet-18 sees the middle 224."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for name in ("shards", "font", "to"):
        parser.add_argument(name)
    parser.add_argument("--images", type=int, default=502)
    parser.add_argument("--marked", type=int, default=100)
    options = parser.parse_args()
    text, font = Image.new("L", (SIDE, SIDE)), ImageFont.truetype(options.font, 36)
    for top in (40, 98, 156):
        ImageDraw.Draw(text).text((10, top), "纸箱包装厂家", 128, font)
    marked = np.random.default_rng(0).permutation(options.images) < options.marked
    samples = webdataset.WebDataset(sorted(glob(options.shards)), shardshuffle=False).decode("pil")
    with webdataset.TarWriter(options.to) as tar:
        for number, sample in enumerate(islice(samples, options.images)):
            image = ImageOps.fit(sample["jpg"], (SIDE, SIDE))
            if marked[number]:
                image.paste("white", mask=text)
            key = f"{'marked' if marked[number] else 'plain'}{number:03}"
            tar.write({"__key__": key, "png": image, "cls": sample["cls"]})


if __name__ == "__main__":
    main()
