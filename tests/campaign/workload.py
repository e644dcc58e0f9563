"""The programs of the workload. `app`, `share` and `client` run as tasks, and the others beside the hosts.

  app                  answers each HTTP request by a write to the database, which it finds by name
  share                writes to the shared directory until it is killed
  client VIRTUAL_IP    sends requests by all paths, and writes to a database on its own host
  outside DIR HOSTS    sends requests to the published port and the route of every host, and receives the messages of alerts
  rows HOST            prints the rows of the database
"""
import collections
import contextlib
import json
import os
import queue
import random
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

from .postgres import Connection
from .records import DATABASE, Heartbeat, Message, Recorder, Request, Task, Write

SHARED = "/shared"
APP_PORT = 8080
ROUTE = "app.test"
ALERT_ADDRESS = ("10.99.0.254", 9093)
# While this file exists in the shared directory, the application fails every request, and still passes its probe.
BUG_FILE = "application-fails"
# A replica gives up before its client does, so that the history shows which of the two hops has failed.
WRITE_TIMEOUT, REQUEST_TIMEOUT = 2, 4
REQUEST_INTERVAL = 1.0
# The idle connections that a replica keeps.
POOL_SIZE = 4


def host_address(host: int) -> str:
    return f"10.99.0.{host}"


def own_task() -> Task:
    return Task(os.environ["TASK"][:8], int(os.environ["NODE"].removeprefix("host-")))


def spawn(action: Callable[[], object]) -> None:
    threading.Thread(target=action, daemon=True).start()


def repeat(interval: float, action: Callable[[], object]) -> None:
    """Repeats an action in the background. The jitter keeps a client from falling in step with a round-robin balancer."""
    def loop() -> None:
        while True:
            action()
            time.sleep(interval * random.uniform(0.6, 1.4))
    spawn(loop)


def resolve(name: str) -> str:
    """Asks the C library, whose own timeouts are longer than those of a request."""
    if name[0].isdigit():
        return name
    results: queue.SimpleQueue[str | OSError] = queue.SimpleQueue()

    def ask() -> None:
        try:
            results.put(socket.gethostbyname(name))
        except OSError as failure:
            results.put(failure)

    spawn(ask)
    try:
        result = results.get(timeout=WRITE_TIMEOUT)
    except queue.Empty:
        raise TimeoutError("name resolution timed out") from None
    if isinstance(result, OSError):
        raise result
    return result


class Writer:
    """Inserts rows. Its pool reuses connections in turn, each until its first error, and opens another when none is idle."""

    def __init__(self, recorder: Recorder, sender: str, pool_size: int, timeout: float = WRITE_TIMEOUT) -> None:
        self._recorder, self._sender, self._pool_size, self._timeout = recorder, sender, pool_size, timeout
        self._idle = collections.deque[Connection]()

    def write(self, server: str) -> str:
        """Returns the error, or an empty string."""
        start, row, task, error = time.time(), random.getrandbits(62), None, ""
        deadline, connection = start + self._timeout, None
        try:
            connection = self._take_idle() or Connection(resolve(server), start + WRITE_TIMEOUT)
            [name] = connection.query(f"insert into rows values ({row}) returning current_setting('cluster_name')", deadline)
            task = Task.parse(name)
        except OSError as failure:
            error = f"database: {failure}"
        self._recorder.add(Write(start, time.time(), DATABASE, self._sender, row, task, error))
        if connection and not error and len(self._idle) < self._pool_size:
            self._idle.append(connection)
        elif connection:
            connection.close()
        return error

    def _take_idle(self) -> Connection | None:
        with contextlib.suppress(IndexError):
            return self._idle.popleft()
        return None


def request(recorder: Recorder, sender: str, entry: int, path: str, server: str) -> None:
    start, task, step = time.time(), None, "resolve"
    try:
        address = resolve(server), 80 if path == "route" else APP_PORT
        step = "connect"
        with socket.create_connection(address, REQUEST_TIMEOUT) as connection:
            step = "read"
            connection.sendall(f"GET / HTTP/1.1\r\nHost: {ROUTE}\r\nConnection: close\r\n\r\n".encode())
            head, _, body = connection.makefile("rb").read().decode().partition("\r\n\r\n")
        if body.startswith("task "):
            _, name, error = body.split(" ", 2)
            task = Task.parse(name)
        else:
            error = head.partition("\r\n")[0] or "closed without a response"
    except OSError as failure:
        error = f"{step}: {failure}"
    recorder.add(Request(start, time.time(), sender, entry, path, task, error))


def send_requests(recorder: Recorder, sender: str, entry: int, servers: dict[str, str]) -> None:
    for path, server in {"port": host_address(entry), "route": host_address(entry), **servers}.items():
        # A request that hangs does not delay the next one.
        repeat(REQUEST_INTERVAL, partial(spawn, partial(request, recorder, sender, entry, path, server)))


def run_app() -> None:
    task, recorder = own_task(), Recorder(SHARED)
    writer = Writer(recorder, f"app {task}", POOL_SIZE)

    def respond(connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            connection.settimeout(REQUEST_TIMEOUT)
            # A probe sends nothing.
            if connection.recv(4096):
                error = "a bug" if os.path.exists(f"{SHARED}/{BUG_FILE}") else writer.write(DATABASE)
                status, body = "500 Failed" if error else "200 OK", f"task {task} {error}"
                connection.sendall(f"HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    with socket.create_server(("", APP_PORT)) as listener:
        repeat(0.4, lambda: recorder.add(Heartbeat(time.time(), task)))
        while True:
            # The process waits for these threads when it exits.
            threading.Thread(target=respond, args=[listener.accept()[0]]).start()


def run_share() -> None:
    task, recorder = own_task(), Recorder(SHARED)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    while True:
        # The record is itself the write to the share.
        now = time.time()
        recorder.add(Write(now, now, f"share.{os.environ['SLOT']}", "itself", 0, task, ""))
        time.sleep(0.25)


def run_client(virtual_ip: str) -> None:
    host, recorder = own_task().host, Recorder(SHARED)

    def write_locally(writer: Writer, server: str | None) -> None:
        with contextlib.suppress(FileNotFoundError, IndexError), open(f"{SHARED}/database-host-{host}") as file:
            writer.write(server or file.read().split()[0])

    send_requests(recorder, f"host-{host}", host, {"name": "app", "virtual-ip": virtual_ip})
    for path, server in ("bridge", None), ("port", host_address(host)):
        # An open connection outlasts a pause of the database.
        repeat(0.4, partial(write_locally, Writer(recorder, f"host-{host} {path} open", 1, timeout=60), server))
        repeat(1.0, partial(write_locally, Writer(recorder, f"host-{host} {path} new", 0), server))
    signal.pause()


def receive_messages(recorder: Recorder) -> None:
    # Only this program needs the module, which takes long to load.
    from http.server import BaseHTTPRequestHandler, HTTPServer

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            text = " ".join(it["annotations"].get(key, "") for it in message["alerts"] for key in ("summary", "description"))
            recorder.add(Message(time.time(), message["status"] == "firing", text))
            self.send_response_only(204)
            self.end_headers()

    HTTPServer(ALERT_ADDRESS, Receiver).serve_forever()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    match sys.argv[1:]:
        case ["app"]:
            run_app()
        case ["share"]:
            run_share()
        case ["client", virtual_ip]:
            run_client(virtual_ip)
        case ["outside", directory, hosts]:
            for entry in range(1, int(hosts) + 1):
                send_requests(Recorder(directory), "outside", entry, {})
            spawn(partial(receive_messages, Recorder(directory)))
            # The pipe closes when the campaign ends, in whatever way.
            sys.stdin.read()
        case ["rows", host]:
            connection = Connection(host_address(int(host)), time.time() + 5)
            print(*connection.query("select n from rows", time.time() + 20))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
