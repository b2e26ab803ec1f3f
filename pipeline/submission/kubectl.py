"""kubectl calls that both Kubernetes back ends need."""

import json
import re
from typing import Any

from pipeline.errors import RunError, UsageError
from pipeline.submission import run_command

ANSWER_S = 60
AWAY = re.compile(
    r"timed? ?out|timeout|TooManyRequests|Too Many Requests|ServiceUnavailable|"
    r"currently unable to handle|connection reset|unexpected EOF|etcdserver",
    re.IGNORECASE,
)
"""Of an API server that is busy, or is being replaced."""
LOGIN = re.compile(
    r"Unauthorized|must be logged in|provide credentials|getting credentials|localhost:8080|"
    r"no configuration has been provided|context .*does not exist|context must exist",
    re.IGNORECASE,
)
NO_RIGHT = re.compile(r"is forbidden: User .* cannot ")
NO_KIND = re.compile(r"no matches for kind|doesn't have a resource type")
NO_PLACE = re.compile(r'namespaces "[^"]*" not found')


def run_kubectl(namespace: str, *arguments: str, stdin: str | None = None) -> str:
    """What kubectl prints. Raises UsageError for what is to be mended here, RunError with the API
    server's words for whatever else it refuses."""
    verb, limit = arguments[0], f"--request-timeout={ANSWER_S}s"
    command = ["kubectl", f"--namespace={namespace}", *arguments]
    command += [] if verb == "logs" else [limit]  # a long log takes its time
    try:
        away = AWAY if verb in ("get", "logs") else None
        return run_command(command, stdin=stdin, retry_pattern=away).stdout
    except FileNotFoundError:
        raise UsageError(
            "there is no kubectl here: install it, or print the manifest with --dry-run"
        ) from None
    except RunError as error:
        said = f"kubectl {verb}: {error}"
        if hint := _way_on(said, namespace):
            raise UsageError(f"{said}; {hint}") from None
        raise RunError(said) from None


def _way_on(said: str, namespace: str) -> str | None:
    """What somebody here can do about a refusal."""
    if LOGIN.search(said):
        return "log in to the cluster (`kubectl get pods` has to work), and run the same again"
    if NO_RIGHT.search(said):
        return (
            f"submit.namespace={namespace}: give one where you may do that, or have it allowed to "
            "you there"
        )
    if NO_KIND.search(said):
        return "is KubeRay installed? submit=kuberay needs its operator"
    if NO_PLACE.search(said):
        return f"submit.namespace={namespace}: give one that is there"
    return None


def validate_manifest(namespace: str, manifest: str) -> None:
    """Have the API server look at a manifest, and keep nothing. Raises UsageError if it refuses."""
    try:
        run_kubectl(namespace, "apply", "--dry-run=server", "--filename=-", stdin=manifest)
    except RunError as error:
        raise UsageError(str(error)) from None


def fetch_object(namespace: str, kind: str, name: str) -> dict[str, Any] | None:
    """An object of the API server; None where there is none of that name."""
    said = run_kubectl(namespace, "get", kind, name, "--output=json", "--ignore-not-found")
    return json.loads(said) if said.strip() else None
