"""Run a command in the test's own process."""

from dataclasses import fields
from importlib import import_module

from pixel_quorum.runtime.config.schema import ClusterConfig

WITHOUT_RAY = ("cluster.actors=0", "engine.images_in_flight=1")
"""With one image at a time, the last digits of a row do not depend on the other images."""
ONE_METRIC = "metrics=[regions]"
"""It halves the rows and the time of a test that is not about the default table."""
STATEMENTS = (
    "model.preprocessing={crop_mode:center,interpolation:bilinear}",
    "model.output=softmax",
)
"""What a test's own network must also state if its images lack labels or the input's size."""
DEFAULT_METRICS = "<the default metrics>"
"""In place of an argument, it keeps the helpers from adding `ONE_METRIC`."""
METRIC_CHOICES = (DEFAULT_METRICS, "metrics=", "experiment=", "--config", "-cn", "--help")


def run_job_inline(name: str, *arguments: str) -> int:
    """Run a command line, and return its exit status. Errors propagate.

    Unless the arguments say otherwise, it needs no Ray, tracks nothing and has one metric.
    """
    command = import_module(f"pixel_quorum.jobs.{name}").main
    return command.run(add_test_defaults(command, arguments))


def add_test_defaults(command, arguments) -> list[str]:
    types = {field.name: field.type for field in fields(command.schema)}
    defaults = []
    if not any(word.startswith(("cluster.address", "cluster.actors")) for word in arguments):
        defaults += WITHOUT_RAY[:1] * (types.get("cluster") is ClusterConfig)
        defaults += WITHOUT_RAY[1:] * bool(defaults and "engine" in types)
    if "tracking" in types and not any(word.startswith("tracking") for word in arguments):
        defaults.append("tracking=disabled")
    keys = {word.lstrip("+").partition("=")[0] for word in arguments}
    arguments = choose_one_metric(command.name, arguments)
    return [*arguments, *(x for x in defaults if x.partition("=")[0] not in keys)]


def choose_one_metric(name: str, arguments) -> list[str]:
    """Add `ONE_METRIC`, unless the arguments choose the metrics or pass `DEFAULT_METRICS`."""
    is_chosen = any(word.lstrip("+").startswith(METRIC_CHOICES) for word in arguments)
    added = [ONE_METRIC] if name in ("run", "plan", "check") and not is_chosen else []
    return [*(word for word in arguments if word != DEFAULT_METRICS), *added]
