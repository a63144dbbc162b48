"""An agent of Consul or Tribune as a process on loopback."""

import http.client
import itertools
import json
import os
import socket
import subprocess
import threading
import time
import uuid
from collections.abc import Callable
from pathlib import Path

from .step import Answer, Json

# Below the ports of outgoing connections. Runs side by side begin at different ones.
PORTS = itertools.count(10_000 + os.getpid() % 20 * 1_000)


def free_port() -> int:
    while True:
        port = next(PORTS)
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return port


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"still waiting until {what}")
        time.sleep(0.05)


class Agent:
    def __init__(self, binary: str, folder: Path, name: str, settings: dict[str, Json]) -> None:
        self.name = name
        self.ports = {it: free_port() for it in ["http", "dns", "server", "serf_lan", "serf_wan"]}
        self.connections = threading.local()
        own = {
            "node_name": name,
            "node_id": str(uuid.uuid5(uuid.NAMESPACE_DNS, name)),
            "bind_addr": "127.0.0.1",
            "ports": self.ports | {"grpc": -1},
            "log_level": "warn",
            "disable_update_check": True,
            "limits": {"http_max_conns_per_client": 2_000},
        }
        # A server in development mode writes nothing to disk.
        storage = "-dev" if settings.get("server") else f"-data-dir={folder / name}"
        config = folder / f"{name}.json"
        config.write_text(json.dumps(own | settings))
        with (folder / f"{name}.log").open("w") as log:
            command = [binary, "agent", storage, f"-config-file={config}"]
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env={})

    def address(self, port: str) -> str:
        return f"127.0.0.1:{self.ports[port]}"

    def call(
        self, method: str, path: str, body: bytes = b"", token: str = ""
    ) -> tuple[Answer, int]:
        """Returns the answer and its index. Each thread has a connection of its own."""
        if not hasattr(self.connections, "http"):
            self.connections.http = http.client.HTTPConnection(self.address("http"), timeout=90)
        connection: http.client.HTTPConnection = self.connections.http
        try:
            connection.request(method, path, body, {"X-Consul-Token": token} if token else {})
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return Answer(0, repr(error)), 0
        is_json = "json" in response.getheader("Content-Type", "") and text != ""
        index = int(response.getheader("X-Consul-Index", "0"))
        return Answer(response.status, json.loads(text) if is_json else text), index

    def wait_until_registered(self, token: str) -> None:
        def is_registered() -> bool:
            if self.process.poll() is not None:
                raise ChildProcessError(f"{self.process.args!r} has ended")
            health = self.call("GET", f"/v1/health/node/{self.name}", token=token)[0]
            node = self.call("GET", f"/v1/catalog/node/{self.name}", token=token)[0]
            return health.status == node.status == 200 and bool(
                health.body and node.body and node.body["Node"]["Meta"]
            )

        wait_until(f"the catalog has {self.name}", is_registered)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
