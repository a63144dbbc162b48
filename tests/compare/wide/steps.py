"""The parts of a row. `loadgen/src/script.rs` explains the steps, and variables such as `$n$`."""

import json
import shlex
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from harness.api import Json

Steps = list[Json]
Contents = Mapping[str, int | None] | str
"""Texts, each with how often an answer must have it, or one text that it must have."""

NO_CONTENTS: Contents = {}
START: Steps = [{"step": "start"}]
STOP: Steps = [{"step": "stop"}]
PAUSE: Steps = [{"step": "pause"}]
RECONNECT: Steps = [{"step": "reconnect"}]
A, PTR, SRV = 1, 12, 33


class Row(NamedTuple):
    repeated: Steps
    once: Sequence[Json] = ()
    """The steps at the start of each turn."""


class Request(NamedTuple):
    method: str
    path: str
    """Below `/v1/`, unless it begins with a slash."""
    body: Json = ""
    """A text is sent as it is."""
    has: Contents = NO_CONTENTS
    status: int = 200
    token: str = "$token$"
    keep: str | None = None

    def head(self) -> str:
        path = self.path if self.path.startswith("/") else f"/v1/{self.path}"
        lines = [f"{self.method} {path} HTTP/1.1", "Host: localhost"]
        return "\r\n".join([*lines, f"X-Consul-Token: {self.token}", ""])

    def send(self, watcher: bool = False) -> Steps:
        body = self.body if isinstance(self.body, str) else json.dumps(self.body)
        return [{"step": "send", "watcher": watcher, "head": self.head(), "body": body}]

    def receive(self, watcher: bool = False) -> Steps:
        answer: dict[str, Json] = {"status": str(self.status), "has": counts(self.has)}
        return [{"step": "receive", "watcher": watcher, "keep": self.keep, **answer}]


Part = Request | Steps


def counts(has: Contents) -> Json:
    return {has: None} if isinstance(has, str) else has


def get(path: str, has: Contents) -> Request:
    return Request("GET", path, has=has)


def put(path: str, body: Json = "", has: Contents = "true") -> Request:
    return Request("PUT", path, body, has)


def tell(path: str, body: Json = "") -> Request:
    """A request to the agent itself, whose answer is empty."""
    return Request("PUT", f"agent/{path}", body)


def create(path: str, body: Json, keep: str) -> Request:
    return Request("PUT", path, body, keep=keep)


def resolve(name: str, kind: int, records: int, tcp: bool = False) -> Steps:
    question: Json = {"name": name, "kind": kind, "records": records, "tcp": tcp}
    return [{"step": "resolve", "question": question}]


def run(command: str, has: Contents) -> Steps:
    return [{"step": "run", "command": shlex.split(command), "has": counts(has)}]


def spawn(command: str, has: Contents) -> Steps:
    """Waits for the first output. A command that has none gets 0.2 seconds for its start."""
    start = expect(has) if has else PAUSE * 40
    return [{"step": "spawn", "command": shlex.split(command)}, *start]


def follow(path: str) -> Steps:
    return [{"step": "follow", "head": Request("GET", path).head()}]


def subscribe(services: list[str], has: Contents) -> Steps:
    return [{"step": "subscribe", "services": services}, *expect(has)]


def expect(has: Contents) -> Steps:
    return [{"step": "expect", "has": counts(has)}]


def steps(*parts: Part) -> Steps:
    """The parts in a sequence. Each request waits for its answer."""
    lists = (it.send() + it.receive() if isinstance(it, Request) else it for it in parts)
    return [step for it in lists for step in it]


def timed(*parts: Part) -> Steps:
    return steps(START, *parts, STOP)


def row(*parts: Part) -> Row:
    """A row whose steps are all timed."""
    return Row(timed(*parts))


def arrival(change: Request, receipt: Steps) -> Steps:
    """Times a change until the receipt, which may precede the answer to the change."""
    return steps(PAUSE, timed(change.send(), receipt), change.receive())


def watched(path: str, change: Request, has: Contents, listing: str = "") -> Steps:
    """Times a change until a blocking query returns it. `listing` can give the first index."""
    query = get(f"{path}{'&' if '?' in path else '?'}index=$index$", has)
    receipt = query.receive(watcher=True)
    return steps(
        get(listing or path, NO_CONTENTS), query.send(watcher=True), arrival(change, receipt)
    )


def untimed(sequence: Steps) -> Steps:
    return [it for it in sequence if it not in STOP]
