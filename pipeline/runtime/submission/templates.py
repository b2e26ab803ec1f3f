"""Render the job scripts and Kubernetes manifests from the Jinja templates in this package."""

import json
import re
import shlex
from pathlib import Path
from typing import Any

from ...core.system.exit_statuses import VERDICT_STATUSES


def render_template(template: str, **values: Any) -> str:
    """Fill in a template of this package. A missing variable is an error.

    Templates can use two filters: `json`, whose output is also valid YAML, and `sh`, which quotes a
    value for a shell.
    """
    import jinja2

    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).parent),
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters |= {"json": _format_json, "sh": lambda value: shlex.quote(str(value))}
    return environment.get_template(template).render(**values, verdict_statuses=VERDICT_STATUSES)


def format_text(value: object) -> str:
    """Return the text that was typed for a value which Hydra has read as a Boolean or a number."""
    return json.dumps(value) if isinstance(value, bool) else "" if value is None else str(value)


def _format_json(value: Any) -> str:
    """Format a value as JSON, but without the surrogate pairs that YAML does not join."""
    text = json.dumps(value, ensure_ascii=False)
    return re.sub(r"[\x7f-\uffff]", lambda match: f"\\u{ord(match[0]):04x}", text)
