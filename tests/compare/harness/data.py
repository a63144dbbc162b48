"""Contents for the catalog, and changes of them."""

import itertools
from collections.abc import Callable, Iterable

from harness.agent import Agent
from harness.api import Json, Reply

REGISTER = "/v1/catalog/register"
SERIALS = itertools.cycle(range(1, 2**16))
"""Numbers for new values, each of which is also a valid port."""


def check(node: int, service: str, status: str = "passing") -> Json:
    return {
        "Node": f"host-{node}",
        "CheckID": f"service:{service}",
        "Name": f"Service '{service}' check",
        "ServiceID": service,
        "Status": status,
        "Output": "HTTP GET http://localhost:8080/health: 200 OK Output: ok",
    }


def host(node: int, services: Iterable[str]) -> list[Json]:
    """The operations that register a node with an instance and a check of each service."""
    name, address = f"host-{node}", f"127.10.{node >> 8}.{node & 255}"
    row: Json = {"Node": name, "Address": address, "Meta": {"rack": f"r{node // 20}"}}
    operations: list[Json] = [{"Node": {"Verb": "set", "Node": row}}]
    common: dict[str, Json] = {"Port": 8080, "Tags": ["http", "prod"], "Meta": {"version": "1.2.3"}}
    for it in services:
        service = {"ID": it, "Service": it, **common}
        operations.append({"Service": {"Verb": "set", "Node": name, "Service": service}})
        operations.append({"Check": {"Verb": "set", "Check": check(node, it)}})
    return operations


def ten_services(group: int) -> list[str]:
    """The services that all nodes of a group run."""
    return [f"app-{group * 10 + it}" for it in range(10)]


def update(node: int, **rows: Json) -> Json:
    """A registration that leaves the node itself unchanged."""
    return {"Node": f"host-{node}", "Address": "127.10.0.1", "SkipNodeUpdate": True, **rows}


def health(node: int, services: Iterable[str], status: str) -> Json:
    return update(node, Checks=[check(node, it, status) for it in services])


def flapping(agent: Agent, node: int, service: str) -> Callable[[], Reply]:
    statuses = itertools.cycle(["critical", "passing"])
    return lambda: agent.put(REGISTER, health(node, [service], next(statuses)))


def writing(agent: Agent, key: str = "a") -> Callable[[], Reply]:
    return lambda: agent.put(f"/v1/kv/{key}", next(SERIALS))
