"""Give each method one display name and one colour for all outputs of a run directory.

`aggregate` stores them in `<out>/method_styles.parquet`, so that later figures agree with the
report, whichever methods they show. Files for programs keep the names of the settings.
"""

import io
import logging
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any, Self

import pyarrow as pa
import pyarrow.parquet as pq

from ...core.components import suggest_names
from ...core.storage import Storage
from . import figures
from .content import GroupName

logger = logging.getLogger(__name__)

STYLES_FILE_STEM = "method_styles"
CONTROL_COLOUR = "#8a93a1"
USUAL_COLOURS: Mapping[str, str] = dict(
    zip(("moxi", "smdl", "gradcam", "rollout"), figures.COLOURS, strict=False)
)
"""The colour of the first method whose name begins with each word, so that runs look alike."""
DEFAULT_NAMES = {
    "moxi_fast": "MoXI (fast)",
    "moxi_robust": "MoXI (robust)",
    "moxi_insertion": "MoXI (insertion)",
    "moxi_deletion": "MoXI (deletion)",
    "moxi_minus": "MoXI(-)",
    "smdl": "SMDL",
    "smdl_fast": "SMDL (fast)",
    "gradcam": "Grad-CAM",
    "gradcam_pp": "Grad-CAM++",
    "xgradcam": "XGrad-CAM",
    "eigencam": "Eigen-CAM",
    "hirescam": "HiResCAM",
    "layercam": "LayerCAM",
    "scorecam": "Score-CAM",
    "fullgrad": "FullGrad",
    "rollout": "Attention rollout",
    "chefer": "Chefer et al.",
    "legrad": "LeGrad",
    "libragrad": "LibraGrad",
    "libra_fullgrad_plus": "Libra FullGrad+",
    "attnlrp": "AttnLRP",
    "attnlrp_gamma": "AttnLRP (gamma)",
    "lrp": "LRP",
    "saliency": "Saliency",
    "smoothgrad": "SmoothGrad",
    "input_x_gradient": "Input x Gradient",
    "integrated_gradients": "Integrated Gradients",
    "occlusion": "Occlusion",
    "rise": "RISE",
    "rise_players": "RISE (patches)",
    "lime": "LIME",
    "banzhaf_pairs": "Banzhaf pairs",
    "kernel_shap": "Kernel SHAP",
    "hsic": "HSIC",
    "mda": "MDA",
    "narrow_center": "Centre",
    "pixel_noise": "Noise",
    "almost_flat": "Flat",
    "sobel_edges": "Edges",
    "random": "Random",
    "random_0": "Random",
    "random_1": "Random (seed 1)",
    "random_2": "Random (seed 2)",
}
"""The names that papers use. Any other method is shown under its name in the settings."""
_POOL_SUFFIX = re.compile(r" \(\d+ seeds\)$")


@dataclass(frozen=True, kw_only=True)
class MethodStyles:
    """The display names and the colours of methods, by their names in the settings.

    Attributes:
        chosen_names: The display names that the user has set.
        colours: The colour of every known method.
        metric_names: The short names that titles show for some values of the column `judge`.
    """

    chosen_names: Mapping[str, str] = field(default_factory=dict)
    colours: Mapping[str, str] = field(default_factory=dict)
    metric_names: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def load(
        cls,
        run: Storage,
        methods: Iterable[str],
        display_names: Mapping[str, Any] = MappingProxyType({}),
    ) -> Self:
        """Read a run's stored styles, give new methods a colour, and apply `display_names`.

        A display name of None restores the default.
        """
        stored = _read_stored_styles(run)
        colours = {row["method"]: row["colour"] for row in stored}
        new_methods = sorted(set(methods) - colours.keys())
        for method in sorted(new_methods, key=lambda method: not _get_usual_colour(method)):
            colours[method] = _choose_colour(method, Counter(colours.values()))
        known = [_POOL_SUFFIX.sub("", method) for method in colours]
        for method in display_names.keys() - set(known):
            suggestion = suggest_names(method, known)
            logger.warning("display_names.%s: The run has no such method. %s", method, suggestion)
        names = {_POOL_SUFFIX.sub("", row["method"]): row["chosen_name"] for row in stored}
        names |= display_names
        chosen_names = {method: str(name) for method, name in names.items() if name is not None}
        return cls(chosen_names=chosen_names, colours=colours)

    def to_table(self) -> pa.Table:
        """Return the content of the stored file, with one row for each method."""
        stems = [_POOL_SUFFIX.sub("", method) for method in self.colours]
        columns = {
            "method": list(self.colours),
            "chosen_name": [self.chosen_names.get(stem) for stem in stems],
            "colour": list(self.colours.values()),
        }
        return pa.table(columns, pa.schema(dict.fromkeys(columns, pa.string())))

    def format_title(self, title: str) -> str:
        """Replace the method in a title such as `gradcam, blur` by its display name."""
        stem = _POOL_SUFFIX.sub("", title.partition(", ")[0])
        name = self.chosen_names.get(stem) or DEFAULT_NAMES.get(stem, stem)
        labels = f"{title.removeprefix(stem)}, "
        for judge, metric in self.metric_names.items():
            labels = labels.replace(f", {judge}, ", f", {metric}, ", 1)
        return name + labels.removesuffix(", ")

    def name_metrics(self, text: str) -> str:
        """Replace the class and the arguments of each metric in a label with the metric's name."""
        for judge in sorted(self.metric_names, key=len, reverse=True):
            if "(" in judge:
                text = text.replace(judge, self.metric_names[judge])
        return text

    def assign_line_styles(self, names: Sequence[GroupName]) -> list[dict[str, Any]]:
        """Return the arguments of `Axes.plot` for each group, in the colour of its method."""
        styles = figures.assign_line_styles(names)
        return [
            style | {"color": self.colours.get(name.method, style["color"])}
            for name, style in zip(names, styles, strict=True)
        ]


def _get_usual_colour(method: str) -> str | None:
    """Return the colour that is reserved for a method's family, if there is one."""
    return USUAL_COLOURS.get(method.partition("_")[0])


def _choose_colour(method: str, uses: Counter[str]) -> str:
    """Return grey for a random order, and else the usual or the least used colour."""
    if re.match(r"random(_\d+$| \()", method):
        return CONTROL_COLOUR
    usual_colour = _get_usual_colour(method)
    if usual_colour and not uses[usual_colour]:
        return usual_colour
    return min(figures.COLOURS, key=lambda colour: (uses[colour], colour in USUAL_COLOURS.values()))


def _read_stored_styles(run: Storage) -> list[dict[str, Any]]:
    """Return the rows of the stored file. A missing or damaged file has none."""
    try:
        content: Any = run.fs.cat_file(run.path(f"{STYLES_FILE_STEM}.parquet"))
        # `storage.parts.open_part` explains why Arrow's threads must not read a Python file.
        parquet = pq.ParquetFile(io.BytesIO(content), pre_buffer=False)
        return parquet.read(use_threads=False).to_pylist()
    except (FileNotFoundError, pa.ArrowException):
        return []
