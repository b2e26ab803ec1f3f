"""The page: what it is about, the verdict, then images, mistakes, failures and provenance.

It stands alone: photographs and numbers lie in it, those of the first INLINE images, with its
styles and scripts, modules of `app/` as one. Further images lie in chunks beside it, scripts that
are loaded when somebody asks, so that a page opened from disk finds them too.
"""

import base64
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Any

import matplotlib
import numpy as np
from markupsafe import Markup

from pipeline.report import GalleryEntry, MeanCurve, Section, figures
from pipeline.report.provenance import collect_provenance, group_failures
from pipeline.report.tables import render_template
from pipeline.storage import Storage

MAX_INLINE_IMAGES = 200
"""Images within the page."""
IMAGES_PER_CHUNK = 50
"""Images of a further file."""
_IMPORT = re.compile(r'^import (\{[^}]*\}) from "\./([a-z_]+)\.js";$', re.MULTILINE)
_EXPORT = re.compile(r"^export ((?:async )?(?:function|const) (\w+))", re.MULTILINE)


def write_report(
    run: Storage,
    sections: Sequence[Section],
    *,
    confidence: float,
    notes: Sequence[str] = (),
    title: str = "",
    name: str = "index",
) -> str:
    """Write <out>/report/<name>.html, `notes` on top; returns its place."""
    exhibits = (exhibit for section in sections for exhibit in section.gallery_entries)
    index: list[dict[str, Any]] = []
    inline = _chunk(islice(exhibits, MAX_INLINE_IMAGES), index, 0)
    number = 0
    while more := list(islice(exhibits, IMAGES_PER_CHUNK)):
        number += 1
        text = f"pixelQuorum.chunk({number}, {_json(_chunk(more, index, number))});\n"
        run.write(run.path("report", "images", f"{number}.js"), text.encode())
    runs = [section.run for section in sections if section.run is not None]
    images = max([len(index), *(section.n_images for section in sections)])
    mistakes = sum(image["mistaken"] or image["right"] is False for image in index)
    data = {
        "curves": [_curve(curve) for section in sections for curve in section.curves],
        "index": index,
        "colours": figures.COLOURS,
        "roles": {title: role for section in sections for title, role in section.roles.items()},
        "groups": {title: names for one in sections for title, names in one.image_groups.items()},
        "images": images,
        "heat": _lookup(figures.HEAT_COLORMAP),
        "signed": _lookup(figures.SIGNED_COLORMAP),
        "confidence": 100 * confidence,
    }
    html = render_template(
        Path(__file__).with_name("page.html"),
        title=title,
        out=run.out,
        models=list(dict.fromkeys(name for section in sections for name in section.models)),
        datasets=list(dict.fromkeys(name for section in sections for name in section.datasets)),
        confidence=f"{100 * confidence:g}",
        notes=notes,
        sections=[one.html for one in sorted(sections, key=lambda one: not one.show_first)],
        mistakes=max([mistakes, *(section.n_mistakes for section in sections)]),
        images=images,
        whole=bool(runs),
        failures=[reason for one in runs for reason in group_failures(one)],
        errors=[(image["id"], error) for image in index for error in image["errors"]],
        provenance=collect_provenance(run, runs),
        style=Markup(read_style_sheets()),
        uplot=Markup(read_uplot_script()),
        script=Markup(bundle_scripts()),
        data=_json(data),
        inline=[(i, _json(image)) for i, image in enumerate(inline["images"])],
        regions=_json(inline["regions"]),
    )
    run.write(run.path("report", f"{name}.html"), html.encode())
    return run.location("report", f"{name}.html")


def _chunk(
    exhibits: Iterable[GalleryEntry], index: list[dict[str, Any]], number: int
) -> dict[str, Any]:
    """What the page holds of some images: photographs and items, maps of players once each. What it
    holds of all images, for lists and filters, is added to `index`."""
    images, regions = list[dict[str, Any]](), dict[str, str]()
    for exhibit in exhibits:
        regions |= exhibit.regions
        classes = exhibit.views[0].classes if exhibit.views else {}
        label = classes.get("label")
        items = [item for view in exhibit.views for item in view.items]
        titles = dict.fromkeys(view.answer["title"] for view in exhibit.views if view.answer)
        entry = {
            **{"id": f"{exhibit.dataset}/{exhibit.shard}/{exhibit.key}", "key": exhibit.key},
            **{"chunk": number, "place": len(images), "errors": exhibit.errors},
            "target": classes.get("target", ""),
            "predicted": classes.get("predicted", ""),
            "label": label or "",
            "said": "; ".join(titles),
            "right": None if label is None else label == classes.get("predicted"),
            "mistaken": any(view.mistaken for view in exhibit.views),
            "cured": any((item.get("region") or {}).get("cured") for item in items),
            "areas": [
                (item["title"], item["objective"], round(item["area"], 4))
                for item in items
                if item["area"] is not None
            ],
            "titles": list(dict.fromkeys(item["title"] for item in items)),
        }
        index.append(entry)
        images.append({"views": [vars(view) for view in exhibit.views], "errors": exhibit.errors})
    return {"images": images, "regions": regions}


def _curve(curve: MeanCurve) -> dict[str, Any]:
    sides = {side: getattr(curve.band, f"{side}_G") for side in ("mean", "low", "high")}
    lines = {"x": curve.x_G} | sides
    return {
        **{"title": curve.name.title, "method": curve.name.method, "variant": curve.name.variant},
        **{"labels": dict(curve.labels), "objective": curve.objective, "n": curve.n},
        **{"quantity": curve.quantity, "subset": curve.subset},
        **{name: [round(float(y), 4) for y in y_G] for name, y_G in lines.items()},
    }


def _lookup(name: str) -> str:
    """A colour map as 256 RGB bytes."""
    colours = matplotlib.colormaps[name](np.arange(256))[:, :3]
    return base64.b64encode((colours * 255).round().astype(np.uint8).tobytes()).decode()


def _json(value: Mapping[str, Any]) -> Markup:
    """For a script element: nothing in it ends that element or begins a comment."""
    text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    return Markup(text.replace("<", "\\u003c").replace("\u2028", "\\u2028"))


APP_DIRECTORY, ASSETS = Path(__file__).with_name("app"), Path(__file__).with_name("assets")


@cache
def bundle_scripts(entry: str = "main") -> str:
    """`app/<entry>.js` and every module that it imports, each in a scope of its own, imported ones
    first."""
    found: dict[str, str] = {}
    _gather(entry, found)
    return '"use strict";\n(() => {\n' + "\n".join(found.values()) + "\n})();\n"


@cache
def read_uplot_script() -> str:
    """uPlot's script, its licence before it."""
    licence = (ASSETS / "uPlot.LICENSE.txt").read_text("utf-8").strip()
    return f"/*!\n{licence}\n*/\n" + (ASSETS / "uPlot.iife.min.js").read_text("utf-8")


def read_style_sheets() -> str:
    """The page's style sheet and uPlot's."""
    return "".join(
        sheet.read_text("utf-8")
        for sheet in (APP_DIRECTORY / "theme.css", ASSETS / "uPlot.min.css")
    )


def _gather(name: str, found: dict[str, str]) -> None:
    if name in found:
        return
    code = (APP_DIRECTORY / f"{name}.js").read_text("utf-8")
    for _, other in _IMPORT.findall(code):
        _gather(other, found)
    names = ", ".join(exported for _, exported in _EXPORT.findall(code))
    body = _EXPORT.sub(r"\1", _IMPORT.sub(r"const \1 = module_\2;", code))
    found[name] = f"const module_{name} = (() => {{\n{body}return {{ {names} }};\n}})();"
