"""A client for PostgreSQL's simple query protocol. Starting `psql` for each connection would cost more than the whole lab."""
import socket
import struct
import time

PORT = 5432
PROTOCOL_VERSION = 3 << 16


class Connection:
    """All failures are `OSError`s, after which the connection must not be used. Deadlines are times of `time.time`."""

    def __init__(self, address: str, deadline: float) -> None:
        self._socket = socket.create_connection((address, PORT), _remaining(deadline))
        self._buffer = bytearray()
        self._exchange(b"", struct.pack("!I", PROTOCOL_VERSION) + b"user\0postgres\0\0", deadline)

    def query(self, text: str, deadline: float) -> list[str]:
        """Returns the only column of a statement's rows, once it is committed."""
        return self._exchange(b"Q", text.encode() + b"\0", deadline)

    def close(self) -> None:
        self._socket.close()

    def _exchange(self, kind: bytes, body: bytes, deadline: float) -> list[str]:
        self._socket.sendall(kind + struct.pack("!I", len(body) + 4) + body)
        rows = []
        while kind != b"Z":
            kind, length = struct.unpack("!cI", self._read(5, deadline))
            body = self._read(length - 4, deadline)
            if kind == b"D":
                rows.append(body[6:].decode())
            elif kind == b"E":
                raise OSError(next(it[1:].decode() for it in body.split(b"\0") if it.startswith(b"M")))
        return rows

    def _read(self, length: int, deadline: float) -> bytes:
        while len(self._buffer) < length:
            self._socket.settimeout(_remaining(deadline))
            received = self._socket.recv(65536)
            if not received:
                raise OSError("connection closed")
            self._buffer += received
        data = bytes(self._buffer[:length])
        del self._buffer[:length]
        return data


def _remaining(deadline: float) -> float:
    return max(deadline - time.time(), 0.001)
