"""A client for the REST interface of a Ray cluster's job server, with token authentication.

Any client that reaches an unprotected job server can run code on it (CVE-2023-48022). This client
therefore sends no request to another host unless it has a token.
"""

import ipaddress
import json
import socket
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

import requests
from requests.auth import AuthBase

from ...core.system.error_messages import end_sentence, format_one_line
from ...core.system.ray_token import read_ray_token
from ...errors import RunError, UsageError

REQUEST_TIMEOUT_S = 60.0
MAX_MESSAGE_LENGTH = 500
"""The number of characters that are kept of the server's error message."""


@dataclass(frozen=True)
class JobServer:
    """The job server of a Ray cluster. `address` is the URL of the cluster's dashboard.

    Every request raises `UsageError` if the token is missing or wrong, and `RunError` if the server
    cannot be reached.
    """

    address: str

    def __post_init__(self):
        url = urlsplit(self.address)
        if url.scheme not in ("http", "https") or not url.hostname or url.username:
            raise UsageError(
                f"submit.address={self.address}: The address must be the URL of the cluster's "
                "dashboard, such as http://<host>:8265, without a user name."
            )

    @property
    def is_local(self) -> bool:
        """Whether every address that the host's name resolves to is a loopback address."""
        try:
            found = socket.getaddrinfo(urlsplit(self.address).hostname or "", None)
        except OSError:
            return False
        addresses = (str(info[4][0]).partition("%")[0] for info in found)  # IPv6 may name a zone.
        return all(ipaddress.ip_address(address).is_loopback for address in addresses)

    def build_url(self, path: str) -> str:
        """Join the server's address and a path."""
        return self.address.rstrip("/") + path

    def request_json(self, method: str, path: str, **options: Any) -> Any:
        """Send a request, and return the parsed response, or None if it is not JSON.

        `options` are passed to `requests`. A rejected request raises `RunError`.
        """
        return self._parse_response(path, self._send(method, path, **options))

    def find_json(self, path: str) -> Any:
        """Return a resource's JSON, or None for status 404. Other errors raise `RunError`."""
        response = self._send("GET", path)
        return None if response.status_code == 404 else self._parse_response(path, response)

    def has_resource(self, path: str) -> bool:
        """Check whether the server has a resource, such as an uploaded package."""
        return self._send("GET", path).status_code == 200

    def _parse_response(self, path: str, response: requests.Response) -> Any:
        """Return the JSON of a successful response, and raise `RunError` for any other response.

        The result is None if a successful response is not JSON.
        """
        if response.status_code != 200:
            raise RunError(
                f"{self.address} rejected the request for {path} with status "
                f"{response.status_code}: {end_sentence(_extract_message(response.text))}"
            )
        return response.json() if "json" in response.headers.get("Content-Type", "") else None

    def _send(self, method: str, path: str, **options: Any) -> requests.Response:
        """Send a request with the token, and return the response, even if it has an error status.

        `UsageError` is raised if a remote server would get no token, or if the status is 401 or
        403. `RunError` is raised if the server does not respond.
        """
        token = read_ray_token()
        is_local = self.is_local
        if token is None and not is_local:
            raise UsageError(
                f"submit.address={self.address}: This is another host, and there is no token. Any "
                "client that reaches a Ray server without a token can run code on it. Start the "
                "cluster with RAY_AUTH_MODE=token, and put its token into RAY_AUTH_TOKEN or "
                "~/.ray/auth_token."
            )
        with requests.Session() as session:
            session.trust_env = not is_local  # A local server is never reached through a proxy.
            try:
                response = session.request(
                    method,
                    self.build_url(path),
                    auth=_BearerToken(token),
                    timeout=REQUEST_TIMEOUT_S,
                    allow_redirects=False,
                    **options,
                )
            except requests.RequestException as error:
                raise RunError(
                    f"submit.address={self.address}: The server does not respond "
                    f"({_extract_message(str(error))}). Check that this is the address of the "
                    "dashboard, and that ray[default] is installed on the head node."
                ) from None
        if response.status_code in (401, 403):
            raise UsageError(
                f"submit.address={self.address}: {end_sentence(_extract_message(response.text))} "
                "Put the cluster's token into RAY_AUTH_TOKEN or ~/.ray/auth_token."
            )
        return response


class _BearerToken(AuthBase):
    """Adds the Ray token to a request, if there is one. It also stops `.netrc` from being used."""

    def __init__(self, token: str | None):
        self.token = token

    def __call__(self, r: requests.PreparedRequest) -> requests.PreparedRequest:
        if self.token is not None:
            r.headers["Authorization"] = f"Bearer {self.token}"
        return r


def _extract_message(text: str) -> str:
    """Reduce an error response to one line: its `msg` field, or the last line of a traceback."""
    with suppress(ValueError, KeyError, TypeError):
        text = json.loads(text)["msg"]
    lines = [line for line in str(text).splitlines() if line.strip()]
    if lines and lines[0].startswith("Traceback"):
        lines = lines[-1:]
    return format_one_line(" ".join(lines))[:MAX_MESSAGE_LENGTH]
