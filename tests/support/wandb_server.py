"""A local stand-in for W&B's server, with just enough of its API for the real `wandb sync`."""

import gzip
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote, unquote


class WandbServer(ThreadingHTTPServer):
    """Collects the uploaded files, the completed artifacts, and the lines of each run's history."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.files: dict[str, bytes] = {}
        self.artifacts: set[str] = set()
        self.histories: dict[str, dict[int, dict]] = {}
        self.deleted_runs: set[str] = set()

    def answer(self, operation: str, variables: dict) -> dict:
        """Return the data for a GraphQL request."""
        variables = variables.get("input", variables)
        match operation:
            case "UpsertBucket":
                project = {"name": "p", "entity": {"name": "team"}}
                bucket = {"id": "1", "name": variables["name"], "project": project}
                return {"upsertBucket": {"bucket": bucket}}
            case "RunResumeStatus":
                return {"model": {"id": "1", "name": "p", "entity": {"name": "team"}}}
            case "CreateRunFiles":
                files = [self._offer_upload("files", name) for name in variables["files"]]
                return {"createRunFiles": {"files": files}}
            case "CreateArtifact":
                artifact = {"id": variables["artifactCollectionName"], "state": "PENDING"}
                return {"createArtifact": {"artifact": artifact}}
            case "CreateArtifactManifest":
                file = self._offer_upload("manifests", variables["artifactID"])
                return {"createArtifactManifest": {"artifactManifest": {"id": "1", "file": file}}}
            case "CreateArtifactFiles":
                edges = [
                    {"node": self._offer_upload(file["artifactID"], file["name"])}
                    for file in variables["artifactFiles"]
                ]
                return {"createArtifactFiles": {"files": {"edges": edges}}}
            case "CommitArtifact":
                self.artifacts.add(variables["artifactID"])
        return {"viewer": {"id": "1", "entity": "team", "username": "user"}}

    def _offer_upload(self, folder: str, name: str) -> dict:
        url = f"{self.url}/{quote(f'{folder}/{name}')}"
        return {"name": name, "uploadUrl": url, "artifact": {"id": folder}}


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body, data = self.rfile.read(int(self.headers.get("Content-Length", 0))), {}
        if self.headers.get("Content-Encoding") == "gzip":
            body = gzip.decompress(body)
        if self.command == "PUT":
            self.server.files[unquote(self.path[1:])] = body
        elif self.path.endswith("/file_stream"):
            if chunk := (json.loads(body).get("files") or {}).get("wandb-history.jsonl"):
                lines = enumerate(map(json.loads, chunk["content"]), start=chunk["offset"])
                self.server.histories.setdefault(self.path.split("/")[-2], {}).update(lines)
        elif self.path == "/graphql":
            request = json.loads(body)
            name = (request.get("variables") or {}).get("name")
            if request.get("operationName") == "UpsertBucket" and name in self.server.deleted_runs:
                message = f"run {name} was previously created and deleted; try a new run id"
                self.send_response(410)
                self.end_headers()
                self.wfile.write(json.dumps({"errors": [{"message": message}]}).encode())
                return
            try:
                data = self.server.answer(
                    request.get("operationName"), request.get("variables") or {}
                )
            except KeyError as error:
                self.send_error(400)  # Without an answer, W&B would retry for many minutes.
                raise ValueError(f"The request is unknown: {request}") from error
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"data": data}).encode())

    def do_PUT(self):
        self.do_POST()

    def log_message(self, *_):
        pass


@contextmanager
def serve_wandb() -> Iterator[WandbServer]:
    """Run the server during a block."""
    with WandbServer() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
