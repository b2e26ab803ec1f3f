"""A Python that Ray starts as a worker has one forked in its place; the two end together."""

import os
import sys

if "FORKED_WORKERS" in os.environ and sys.argv[0].endswith("default_worker.py"):
    import json
    import socket

    with socket.socket(socket.AF_UNIX) as line:
        line.connect(os.environ["FORKED_WORKERS"])
        line.sendall(json.dumps([os.getpid(), sys.argv, dict(os.environ)]).encode() + b"\n")
        line.recv(1)
    os._exit(0)
