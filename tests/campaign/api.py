"""Requests to the socket of a daemon or an engine, and what the absence of a response means."""
import http.client
import json
import socket
from pathlib import Path
from typing import Any, NamedTuple


class NotSentError(OSError):
    """The request has had no effect. After any other `OSError`, it may have had one."""


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str

    def json(self) -> Any:  # noqa: ANN401 (JSON)
        return json.loads(self.text)


def request(path: Path, method: str, target: str, body: object = None, timeout: float = 8) -> Response:
    connection = http.client.HTTPConnection("swarm")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.settimeout(timeout)
        try:
            connection.sock.connect(str(path))
        except OSError as error:
            raise NotSentError(str(error)) from error
        try:
            connection.request(method, target, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())
        except http.client.HTTPException as error:
            raise OSError(repr(error)) from error
