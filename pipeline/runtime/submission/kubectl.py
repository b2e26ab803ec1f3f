"""The kubectl calls that both Kubernetes backends share."""

import json
import re
from typing import Any

from ...core.system.error_messages import end_sentence
from ...errors import RunError, UsageError
from .programs import run_command

REQUEST_TIMEOUT_S = 60
TRANSIENT_ERROR_PATTERN = re.compile(
    r"timed? ?out|timeout|TooManyRequests|Too Many Requests|ServiceUnavailable|"
    r"currently unable to handle|connection reset|unexpected EOF|etcdserver",
    re.IGNORECASE,
)
"""Matches the errors of an API server that is busy or is being replaced."""
NOT_LOGGED_IN_PATTERN = re.compile(
    r"Unauthorized|must be logged in|provide credentials|getting credentials|localhost:8080|"
    r"no configuration has been provided|context .*does not exist|context must exist",
    re.IGNORECASE,
)
FORBIDDEN_PATTERN = re.compile(r"is forbidden: User .* cannot ")
UNKNOWN_KIND_PATTERN = re.compile(r"no matches for kind|doesn't have a resource type")
UNKNOWN_NAMESPACE_PATTERN = re.compile(r'namespaces "[^"]*" not found')


def run_kubectl(namespace: str, *arguments: str, stdin: str | None = None) -> str:
    """Run kubectl and return its output. `get` and `logs` are retried if the server is busy.

    Raises:
        UsageError: If kubectl is missing, or the failure has a known fix.
        RunError: For any other failure, with the message of the API server.
    """
    verb = arguments[0]
    command = ["kubectl", f"--namespace={namespace}", *arguments]
    if verb != "logs":  # Fetching a long log may take longer than the timeout.
        command.append(f"--request-timeout={REQUEST_TIMEOUT_S}s")
    retry_pattern = TRANSIENT_ERROR_PATTERN if verb in ("get", "logs") else None
    try:
        return run_command(command, stdin=stdin, retry_pattern=retry_pattern).stdout
    except FileNotFoundError:
        raise UsageError(
            "kubectl is not installed on this machine, or is not on the PATH. Install it, or "
            "print the manifest with --dry-run."
        ) from None
    except RunError as error:
        message = f"kubectl {verb} failed: {end_sentence(str(error))}"
        if fix := _suggest_fix(message, namespace):
            raise UsageError(f"{message} {fix}") from None
        raise RunError(message) from None


def _suggest_fix(message: str, namespace: str) -> str | None:
    """Return advice for a known kind of kubectl error, or None for any other error."""
    if NOT_LOGGED_IN_PATTERN.search(message):
        return "Log in to the cluster so that `kubectl get pods` works, and run the command again."
    if FORBIDDEN_PATTERN.search(message):
        return (
            f"You lack this permission in submit.namespace={namespace}. Choose another namespace, "
            "or ask an administrator for the permission."
        )
    if UNKNOWN_KIND_PATTERN.search(message):
        return "Check that the KubeRay operator is installed, because submit=kuberay needs it."
    if UNKNOWN_NAMESPACE_PATTERN.search(message):
        return f"Replace submit.namespace={namespace} with a namespace that exists."
    return None


def validate_manifest(namespace: str, manifest: str) -> None:
    """Let the API server validate a manifest without creating anything."""
    try:
        run_kubectl(namespace, "apply", "--dry-run=server", "--filename=-", stdin=manifest)
    except RunError as error:
        raise UsageError(str(error)) from None


def fetch_object(namespace: str, kind: str, name: str) -> dict[str, Any] | None:
    """Read an object such as a `rayjob` from the API server, or return None if there is none."""
    output = run_kubectl(namespace, "get", kind, name, "--output=json", "--ignore-not-found")
    return json.loads(output) if output.strip() else None


def list_objects(namespace: str, kind: str) -> list[dict[str, Any]]:
    """Read all objects of a kind that our manifests have created."""
    selector = "--selector=app.kubernetes.io/name=pixel-quorum"
    return json.loads(run_kubectl(namespace, "get", kind, selector, "--output=json"))["items"]
