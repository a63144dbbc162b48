"""Requests over HTTP and DNS."""

import json
import socket
import struct
from collections.abc import Mapping, Sequence
from http.client import HTTPConnection, HTTPMessage
from typing import NamedTuple, TypeAlias

from harness.errors import FAILURES, MeasurementError

Json: TypeAlias = "Mapping[str, Json] | Sequence[Json] | str | float | None"

PORT, DNS_PORT = 8500, 8600


class Reply(NamedTuple):
    body: bytes
    headers: HTTPMessage

    def field(self, *path: str) -> str:
        """A value within the JSON of the body."""
        value = json.loads(self.body)
        for name in path:
            if name not in value:
                raise MeasurementError(f"{name} is missing in {self.body[:200]!r}")
            value = value[name]
        return str(value)


class Connection:
    """A connection that opens when it is needed. Each status but 200 is an error."""

    def __init__(self, host: str, token: str = "", timeout: float = 60) -> None:
        self.http, self.token = HTTPConnection(host, PORT, timeout=timeout), token
        self.request = ""

    def send(self, method: str, path: str, body: Json = None, token: str = "") -> None:
        self.request = f"{method} {path}"
        data = None if body is None else json.dumps(body).encode()
        self.http.request(method, path, data, {"X-Consul-Token": token or self.token})

    def receive(self) -> Reply:
        response = self.http.getresponse()
        body = response.read()
        if response.status != 200:
            raise MeasurementError(f"{self.request}: {response.status} {body[:200]!r}")
        return Reply(body, response.headers)

    def call(self, method: str, path: str, body: Json = None, token: str = "") -> Reply:
        try:
            self.send(method, path, body, token)
            return self.receive()
        except FAILURES:
            self.close()
            raise

    def close(self) -> None:
        self.http.close()


def resolves(host: str, name: str) -> bool:
    """Whether the agent at this host has an A record for the name."""
    labels = b"".join(bytes([len(it)]) + it.encode() for it in name.split("."))
    question = struct.pack(">6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack(">xHH", 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(10)
        udp.sendto(question, (host, DNS_PORT))
        return udp.recv(4096)[6:8] != bytes(2)
