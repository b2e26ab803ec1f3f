"""What a report's page holds, read as its script does."""

import base64
import json
import re
from typing import Any

import numpy as np

from pipeline.report import Section


def read_json_element(html: str, name: str) -> Any:
    """One of the page's JSON elements."""
    pattern = rf'<script type="application/json" id="{name}">(.*?)</script>'
    (found,) = re.findall(pattern, html, re.DOTALL)
    return json.loads(found)


def read_image_index(html: str) -> list[dict]:
    """What the page lists of its images."""
    return read_json_element(html, "data")["index"]


def read_inline_images(html: str) -> list[dict]:
    """Photographs and items of the images that lie in the page."""
    return [
        read_json_element(html, f"image-{entry['place']}")
        for entry in read_image_index(html)
        if not entry["chunk"]
    ]


def list_views(section: Section) -> list[dict]:
    """Photographs of a section with their items."""
    return [vars(view) for exhibit in section.gallery_entries for view in exhibit.views]


def list_items(section: Section) -> list[dict]:
    """What is drawn over the photographs of a section."""
    return [item for view in list_views(section) for item in view["items"]]


def decode_numbers(text: str, kind: str = "<u2") -> np.ndarray:
    """Coded numbers as they are stored."""
    return np.frombuffer(base64.b64decode(text), kind)
