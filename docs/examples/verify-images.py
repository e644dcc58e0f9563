#!/usr/bin/env python3
"""An admission webhook that allows an image only if a command, such as `cosign verify`, accepts it.

Usage: verify-images.py PORT CERTIFICATE_AND_KEY_FILE SECRET_FILE COMMAND [ARGUMENT...]
"""

import hmac
import json
import re
import ssl
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

PORT, CERTIFICATE, SECRET_FILE, *COMMAND = sys.argv[1:]
SECRET = Path(SECRET_FILE).read_bytes().strip()
MAX_REQUEST_BYTES = 4 << 20
MAX_REQUEST_AGE_SECONDS = 300


def images(spec: dict[str, Any] | None) -> set[str]:
    """Returns the images of a service's main container, sidecars, init containers and image mounts."""
    if spec is None:
        return set()
    template = spec["TaskTemplate"]
    containers = [it["ContainerSpec"] for it in [template, *template.get("Companions", [])]]
    mounts = [mount for it in containers for mount in it.get("Mounts", [])]
    return {it["Image"] for it in containers} | {it["Source"] for it in mounts if it.get("Type") == "image"}


def verdict(review: dict[str, Any]) -> dict[str, Any]:
    """Checks the images that are new to a service, so that a running service can always be scaled."""
    for image in sorted(images(review["Spec"]) - images(review["OldSpec"])):
        # A tag could be pushed again after the check.
        if not re.fullmatch(r"\w\S*@sha256:[0-9a-f]{64}", image):
            return {"Allowed": False, "Message": f"image {image} is not pinned to a digest"}
        if subprocess.run([*COMMAND, image], stdout=subprocess.DEVNULL, check=False, timeout=30).returncode != 0:
            return {"Allowed": False, "Message": f"image {image} did not pass {Path(COMMAND[0]).name}"}
    return {"Allowed": True}


class ReviewHandler(BaseHTTPRequestHandler):
    """Answers the reviews that the cluster has signed."""

    timeout = 10

    def do_POST(self) -> None:
        """Answers one review."""
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length) if 0 < length <= MAX_REQUEST_BYTES else b""
        expected = "sha256=" + hmac.new(SECRET, body, "sha256").hexdigest()
        if not hmac.compare_digest(expected.encode(), self.headers.get("X-Swarm-Signature-256", "").encode()):
            self.send_error(401)
            return
        review = json.loads(body)
        if abs(time.time() - review["Time"]) > MAX_REQUEST_AGE_SECONDS:
            self.send_error(401)
            return
        response = json.dumps(verdict(review)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(CERTIFICATE)
server = ThreadingHTTPServer(("", int(PORT)), ReviewHandler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
