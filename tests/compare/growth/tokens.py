"""Many tokens and policies."""

from collections.abc import Iterable

from growth.meter import FLAT, LINEAR, Meter, Row, Rows, Suite, getting
from harness.agent import Agent
from harness.api import Json
from harness.cluster import join, start_server
from harness.data import (
    SERIALS,
    flapping,
    host,
)

MANAGEMENT = "00000000-0000-4000-8000-000000000001"
POLICY, TOKEN = "/v1/acl/policy", "/v1/acl/token"


def acl(lab: Meter, n: int) -> Rows:
    """N tokens with a policy of their own and a shared one. Later, each has a blocking query."""
    server, key = start_server(lab, MANAGEMENT), "/v1/kv/shared"
    shared = server.put(POLICY, shared_policy()).field("ID")
    names = [f"app-{it}" for it in range(n)]
    server.put_all(POLICY, ({"Name": it, "Rules": key_rules(it)} for it in names))
    tokens = new_tokens(server, ({"Policies": [{"Name": "common"}, {"Name": it}]} for it in names))
    server.put(key, 1)

    def log_in_and_out() -> None:
        server.delete(f"{TOKEN}/{server.put(TOKEN, {}).field('AccessorID')}")

    def add_policy() -> None:
        server.put(POLICY, {"Name": f"new-{next(SERIALS)}"})

    def edit_policy() -> None:
        server.put(f"{POLICY}/{shared}", shared_policy())

    yield Row("memory", LINEAR, server.memory_mib, "MiB")
    yield Row("read", FLAT, lambda: lab.cost(getting(server, key, tokens[0]), 100))
    yield Row("token", FLAT, lambda: lab.cost(log_in_and_out, 10))
    yield Row("new-policy", FLAT, lambda: lab.cost(add_policy, 10))
    lab.watchers.add(server, [key] * n, tokens)
    lab.settle()
    yield Row("token-beside-watchers", FLAT, lambda: lab.cost(log_in_and_out, 10))
    yield Row("memory-with-watchers", LINEAR, server.memory_mib, "MiB")
    yield Row("pause-for-shared-policy", FLAT, lambda: lab.pause(server, edit_policy))


def key_rules(folder: str) -> str:
    return "".join(f'key_prefix "{folder}/{it}/" {{ policy = "read" }}\n' for it in range(10))


def shared_policy() -> Json:
    rules = key_rules(str(next(SERIALS))) + 'key "shared" { policy = "read" }'
    return {"Name": "common", "Rules": rules}


def audience(lab: Meter, n: int) -> Rows:
    """N watchers of a service of 300 instances, whose tokens may also write a service each."""
    server = start_server(lab, MANAGEMENT)
    server.transact(host(it, ["web"]) for it in range(300))
    names = [f"app-{it}" for it in range(n)]
    server.put_all(POLICY, map(consumer_policy, names))
    tokens = new_tokens(server, ({"Policies": [{"Name": it}]} for it in names))
    flap, paths = flapping(server, 0, "web"), ["/v1/health/service/web?passing"] * n
    yield Row("one-token", LINEAR, lambda: lab.watched(server, paths, flap, tokens=tokens[:1] * n))
    yield Row("own-tokens", LINEAR, lambda: lab.watched(server, paths, flap, tokens=tokens))


def consumer_policy(name: str) -> Json:
    reads = 'node_prefix "" { policy = "read" } service "web" { policy = "read" }'
    return {"Name": name, "Rules": f'{reads} service "{name}" {{ policy = "write" }}'}


def views(lab: Meter, n: int) -> Rows:
    """N tokens that look up one service of 500 instances at a client agent."""
    server = start_server(lab, MANAGEMENT)
    client = join(server)
    server.transact(host(it, ["web"]) for it in range(500))
    lab.settle()
    before = client.memory_mib()
    identities = ({"ServiceIdentities": [{"ServiceName": f"app-{it}"}]} for it in range(n))
    for token in new_tokens(server, identities):
        client.get("/v1/health/service/web?stale", token)
    yield Row("added-memory", FLAT, lambda: client.memory_mib() - before, "MiB")


def new_tokens(server: Agent, bodies: Iterable[Json]) -> list[str]:
    return [it.field("SecretID") for it in server.put_all(TOKEN, bodies)]


SUITES = [Suite(acl, 900, "tokens"), Suite(audience, 10, "watchers"), Suite(views, 2, "tokens")]
