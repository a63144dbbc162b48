"""An agent of Tribune or Consul."""

import itertools
import json
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import TypeVar

from harness.api import Connection, Json, Reply, resolves
from harness.errors import MeasurementError, until
from harness.process import Lab
from harness.server import Server

OPERATIONS_MAX = 64
SETTINGS: dict[str, Json] = {
    "log_level": "err",
    "disable_update_check": True,
    "performance": {"raft_multiplier": 1},
    "limits": {"http_max_conns_per_client": 15_000, "rpc_max_conns_per_client": 15_000},
}

T = TypeVar("T")


class Agent(Server):
    protocol = "http"

    def __init__(self, lab: Lab, host: str, /, *flags: str, **settings: Json) -> None:
        self.node = "agent-" + host.replace(".", "-")
        self.connection = lab.enter_context(closing(Connection(host)))
        file = lab.directory / f"{host}.json"
        file.write_text(json.dumps(SETTINGS | settings))
        own = [f"-node={self.node}", f"-bind={host}", f"-client={host}"]
        own += [f"-data-dir={lab.directory / host}", f"-config-file={file}"]
        super().__init__(lab, host, "agent", *own, *flags)

    @property
    def token(self) -> str:
        return self.connection.token

    def start(self) -> None:
        self.connection.close()
        super().start()

    def log_in(self, token: str) -> None:
        """Sets the token of later requests, and waits until the agent is in the catalog."""
        self.connection.token = token
        self.wait_for_write()
        path = f"/v1/catalog/node/{self.node}?stale"
        until("the agent is in the catalog", lambda: json.loads(self.get(path).body))

    def leads(self) -> bool:
        return f'"{self.host}:'.encode() in self.get("/v1/status/leader").body

    def write(self) -> bool:
        with closing(Connection(self.host, self.token, timeout=1)) as connection:
            return connection.call("PUT", "/v1/kv/ready", 1).body.strip() == b"true"

    def term(self) -> int:
        return int(self.get("/v1/agent/self").field("Stats", "raft", "term"))

    def get(self, path: str, token: str = "") -> Reply:
        return self.connection.call("GET", path, token=token)

    def put(self, path: str, body: Json = None) -> Reply:
        return self.connection.call("PUT", path, body)

    def delete(self, path: str) -> Reply:
        return self.connection.call("DELETE", path)

    def put_all(self, path: str, bodies: Iterable[Json]) -> list[Reply]:
        def put_part(part: list[Json]) -> list[Reply]:
            with closing(Connection(self.host, self.token)) as connection:
                return [connection.call("PUT", path, it) for it in part]

        with ThreadPoolExecutor(8) as pool:
            waves = (pool.map(put_part, chunks(it, 50)) for it in chunks(bodies, 400))
            return [it for wave in waves for part in wave for it in part]

    def transact(self, groups: Iterable[list[Json]]) -> None:
        """Commits equally large groups of operations. Each group stays within one transaction."""
        rest = iter(groups)
        first = next(rest)
        parts = chunks(itertools.chain([first], rest), OPERATIONS_MAX // len(first))
        self.put_all("/v1/txn", (list(itertools.chain(*it)) for it in parts))

    def dig(self, name: str) -> None:
        if not resolves(self.host, name):
            raise MeasurementError(f"{name} has no records")


def chunks(items: Iterable[T], size: int) -> Iterator[list[T]]:
    rest = iter(items)
    while chunk := list(itertools.islice(rest, size)):
        yield chunk
