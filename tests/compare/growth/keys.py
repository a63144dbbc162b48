"""Many keys, locks and watchers of keys."""

import base64
from functools import partial

from growth.meter import FLAT, LINEAR, Meter, Row, Rows, Suite, getting, steps
from harness.agent import Agent
from harness.cluster import join, start_server
from harness.data import (
    SERIALS,
    writing,
)

FOLDERS = "/v1/kv/vault/?keys&separator=/"


def keys(lab: Meter, n: int) -> Rows:
    """N keys of 64 bytes in ten folders."""
    server = start_server(lab, ui=True)
    fill_folders(server, n)
    write, page = writing(server, "vault/3/new"), getting(server, "/ui/dc1/kv/vault/")
    delete = partial(server.delete, "/v1/kv/vault/?recurse")
    yield Row("memory", LINEAR, server.memory_mib, "MiB")
    yield Row("put", FLAT, lambda: lab.cost(write, 50))
    yield Row("folders", FLAT, lambda: lab.cost(steps(write, getting(server, FOLDERS)), 20))
    yield Row("watch-folders", FLAT, lambda: lab.watched(server, [FOLDERS] * 3, write))
    yield Row("page-folder", FLAT, lambda: lab.cost(steps(write, page), 20))
    yield Row("restart", LINEAR, lambda: lab.restart(server))
    cost = lab.once(delete)
    yield Row("delete-tree", LINEAR, lambda: cost)
    yield Row("put-after-delete", FLAT, lambda: lab.cost(write, 50))


def folders(lab: Meter, n: int) -> Rows:
    """N keys in ten folders, whose names a client agent lists once with `?stale`."""
    server = start_server(lab)
    client = join(server)
    fill_folders(server, n)
    yield Row("first-list", FLAT, lambda: lab.once(getting(client, f"{FOLDERS}&stale")))


def fill_folders(server: Agent, n: int) -> None:
    value = base64.b64encode(bytes(64)).decode()
    scattered = (f"vault/{it % 10}/{it * 2654435761 % 2**32:08x}" for it in range(n))
    server.transact([{"KV": {"Verb": "set", "Key": it, "Value": value}}] for it in scattered)


def sessions(lab: Meter, n: int) -> Rows:
    """N sessions with a TTL, each of which holds a lock."""
    server, session = start_server(lab, ui=True), {"TTL": "1h"}
    ids = [it.field("ID") for it in server.put_all("/v1/session/create", [session] * n)]
    server.transact([{"KV": {"Verb": "lock", "Key": f"locks/{it}", "Session": it}}] for it in ids)
    create = partial(server.put, "/v1/session/create", session)
    renew = partial(server.put, f"/v1/session/renew/{ids[0]}")

    def destroy() -> None:
        server.put(f"/v1/session/destroy/{ids.pop()}")

    yield Row("memory", LINEAR, server.memory_mib, "MiB")
    yield Row("create", FLAT, lambda: lab.cost(create, 30))
    yield Row("renew", FLAT, lambda: lab.cost(renew, 100))
    yield Row("destroy", FLAT, lambda: lab.cost(destroy, min(30, n // lab.plan.rounds)))
    yield Row("page-locks", LINEAR, lambda: lab.cost(getting(server, "/ui/dc1/locks"), 2))


def parked(lab: Meter, n: int) -> Rows:
    """N blocking queries at a follower, for a key that does not change."""
    leader = start_server(lab)
    follower, write = join(leader, server=True), writing(leader)
    leader.put("/v1/kv/quiet", 1)
    lab.watchers.add(follower, ["/v1/kv/quiet"] * n)
    lab.settle()
    write_and_read = steps(write, getting(follower, "/v1/kv/a"))

    def register() -> None:
        follower.put("/v1/agent/service/register", {"Name": "a", "Port": next(SERIALS)})

    yield Row("memory", LINEAR, follower.memory_mib, "MiB")
    yield Row("write", FLAT, lambda: lab.cost(write, 50, of=follower))
    yield Row("write-and-read", FLAT, lambda: lab.cost(write_and_read, 50, of=follower))
    yield Row("own-service", FLAT, lambda: lab.cost(register, 20, of=follower))


SUITES = [
    Suite(keys, 100_000, "keys"),
    Suite(folders, 7_000, "keys"),
    Suite(sessions, 1_000, "sessions", least=100),
    Suite(parked, 900, "watchers"),
]
