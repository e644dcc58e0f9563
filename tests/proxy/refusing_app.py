"""A WSGI application that responds with the status in its query string, without reading the request body."""

from http import HTTPStatus
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIEnvironment


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    query = dict(parse_qsl(environ["QUERY_STRING"]))
    status = HTTPStatus(int(query.get("status", "200")))
    body = b"early response"
    start_response(f"{status.value} {status.phrase}", [("Content-Length", str(len(body)))] if query.get("framing") == "length" else [])
    return [body]
