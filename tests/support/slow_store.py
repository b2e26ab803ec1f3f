"""A proxy that makes an S3 store slow or unreliable: `slow_store.py <port> <store's host:port>`.

The variable FAULTS names a file with `<delay in seconds> <n>`. Every n-th request is rejected, or
none if n is 0.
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

request_numbers = itertools.count(1)
MAX_CLOCK_SKEW_S = 900
"""S3 rejects a request whose time differs from its own by more than this."""


def _parse_signing_time(headers: Message) -> float:
    """Return the time at which a request was signed, according to the client's clock."""
    return calendar.timegm(time.strptime(headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ"))


class FaultyProxy(BaseHTTPRequestHandler):
    """Forwards requests and responses unchanged, apart from the injected faults."""

    protocol_version = "HTTP/1.1"

    def handle_request(self) -> None:
        """Delay, reject or forward one request of any HTTP method."""
        delay_s, period = map(float, Path(os.environ["FAULTS"]).read_text().split())
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        time.sleep(delay_s)
        if period and next(request_numbers) % period == 0:
            self._refuse(503, "SlowDown")
            return
        if abs(_parse_signing_time(self.headers) - time.time()) > MAX_CLOCK_SKEW_S:
            self._refuse(403, "RequestTimeTooSkewed")
            return
        upstream = http.client.HTTPConnection(sys.argv[2], timeout=60)
        upstream.request(self.command, self.path, body, dict(self.headers))
        response = upstream.getresponse()
        content = response.read()
        self.send_response(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("transfer-encoding", "connection", "content-length"):
                self.send_header(name, value)
        length = response.getheader("Content-Length") if self.command == "HEAD" else len(content)
        self.send_header("Content-Length", str(length or 0))
        self.end_headers()
        self.wfile.write(content)
        upstream.close()

    def _refuse(self, status: int, code: str) -> None:
        """Respond with an S3 error, and log its code."""
        print(code, flush=True)
        body = f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_HEAD = do_DELETE = handle_request

    def log_message(self, format, *arguments) -> None:
        """Do not log each request."""


if __name__ == "__main__":
    ThreadingHTTPServer(("0.0.0.0", int(sys.argv[1])), FaultyProxy).serve_forever()
