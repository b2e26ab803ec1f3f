"""An S3 server on the loopback interface that counts the requests and bytes for tars."""

import logging
import threading
from contextlib import contextmanager

from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server


class CountingApp:
    """A WSGI application that wraps moto's S3 and counts its traffic.

    Attributes:
        sent: The number of bytes of tars that were sent.
        gets: The number of GET requests for tars.
        lists: The number of listing requests.
    """

    def __init__(self):
        self.app = DomainDispatcherApplication(create_backend_app)
        self.sent = self.gets = self.lists = 0
        self.lock = threading.Lock()

    def __call__(self, environ, start_response):
        path, query = environ["PATH_INFO"], environ.get("QUERY_STRING", "")
        chunks = list(self.app(environ, start_response))
        with self.lock:
            if environ["REQUEST_METHOD"] == "GET" and path.endswith(".tar"):
                self.gets += 1
                self.sent += sum(map(len, chunks))
            self.lists += "list-type" in query
        return chunks


@contextmanager
def counting_s3():
    """Run the server in a thread, and yield its `CountingApp` and its URL."""
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    app = CountingApp()
    server = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield app, f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
