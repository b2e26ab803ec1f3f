"""An object store as it is on a bad day, in front of one that is well: `slow_store.py <port> <to>`.

FAULTS holds `<seconds that an answer takes> <refuse each so-many-th request>`.
"""

import calendar
import http.client
import itertools
import os
import sys
import time
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

asked = itertools.count(1)
ASKEW_S = 900
"""S3 refuses whoever's clock is off by more."""


def _signed(headers: Message) -> float:
    """When a request was signed, by the clock of whoever did."""
    return calendar.timegm(time.strptime(headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ"))


class Between(BaseHTTPRequestHandler):
    """Hands requests and answers on as they are."""

    protocol_version = "HTTP/1.1"

    def handle_request(self) -> None:
        """One of any method."""
        wait, each = map(float, Path(os.environ["FAULTS"]).read_text().split())
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        time.sleep(wait)
        if each and next(asked) % each == 0:
            self._refuse(503, "SlowDown")
            return
        if abs(_signed(self.headers) - time.time()) > ASKEW_S:
            self._refuse(403, "RequestTimeTooSkewed")
            return
        to = http.client.HTTPConnection(sys.argv[2], timeout=60)
        to.request(self.command, self.path, body, dict(self.headers))
        answer = to.getresponse()
        content = answer.read()
        self.send_response(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in ("transfer-encoding", "connection", "content-length"):
                self.send_header(name, value)
        length = answer.getheader("Content-Length") if self.command == "HEAD" else len(content)
        self.send_header("Content-Length", str(length or 0))
        self.end_headers()
        self.wfile.write(content)
        to.close()

    def _refuse(self, status: int, code: str) -> None:
        said = f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(said)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(said)

    do_GET = do_PUT = do_POST = do_HEAD = do_DELETE = handle_request

    def log_message(self, format, *arguments) -> None:
        """Nothing."""


if __name__ == "__main__":
    ThreadingHTTPServer(("0.0.0.0", int(sys.argv[1])), Between).serve_forever()
