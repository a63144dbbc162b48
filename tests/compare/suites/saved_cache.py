"""The cost in DNS and memory when a client agent of three secure servers saves a full cache."""

import itertools
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from harness.agent import Agent
from harness.api import Json
from harness.cluster import join_secure, start_secure
from harness.data import host, ten_services
from harness.errors import until
from harness.load import SERVICES, dns_load
from harness.plan import DNSPERF, TRIBUNE, Plan
from harness.process import Lab
from harness.tables import cell, print_table, short
from harness.turns import Figures, Rows, take_turns

SCOPES = ("off", "discovery")
GROUPS, INSTANCES = 180, 20
"""With ten services in each group, the cache is full."""


def prepare(lab: Lab) -> Rows:
    if not DNSPERF.path:
        return {}
    [server, *_], unused = start_secure(lab)
    unused.stop()
    server.transact(host(it, [f"svc-{it % SERVICES}"]) for it in range(SERVICES * INSTANCES))
    groups = lab.plan.scaled(GROUPS)
    server.transact(host(it, ten_services(it % groups)) for it in range(groups * INSTANCES))
    # The generator's names come first, so that they find room.
    names = [f"svc-{it}" for it in range(SERVICES)] + [f"app-{it}" for it in range(10 * groups)]
    clients = {}
    for scope in SCOPES:
        acl = {"tokens": {"dns": server.token}}
        clients[scope] = join_secure(server, cache={"persist": scope}, acl=acl)
        for name in names:
            clients[scope].dig(f"{name}.service.consul")
    nodes = itertools.cycle(range(groups * INSTANCES))
    return {"dns": partial(measure, clients, nodes)}


def measure(clients: dict[str, Agent], nodes: Iterator[int]) -> Figures:
    figures = {}
    for scope, client in clients.items():
        with ThreadPoolExecutor(1) as pool:
            load = pool.submit(dns_load, client, "A")
            figures[f"{scope}-longest"] = longest_lookup_ms(client, nodes, load)
            figures[f"{scope}-rate"] = load.result()["rate"]
    figures["file"] = (clients["discovery"].data / "cache/lookups").stat().st_size / 2**20
    return figures


def longest_lookup_ms(client: Agent, nodes: Iterator[int], load: Future[Figures]) -> float:
    """Also asks for a new name each second, so that the agent saves as often as it ever does."""
    longest, next_name = 0.0, 0.0
    while not load.done():
        if next_name <= time.monotonic():
            client.dig(f"host-{next(nodes)}.node.consul")
            next_name = time.monotonic() + 1
        start = time.monotonic()
        client.get("/v1/health/service/app-0?stale")
        longest = max(longest, time.monotonic() - start)
        time.sleep(0.005)
    return longest * 1e3


def prepare_large(lab: Lab) -> Rows:
    """Many instances share a node with long metadata."""
    [server, *_], unused = start_secure(lab)
    unused.stop()
    server.put(
        "/v1/catalog/register",
        {"Node": "big", "Address": "127.10.0.1", "NodeMeta": {"a": "x" * 16_000}},
    )
    names = [f"large-{it}" for it in range(lab.plan.scaled(300))]
    server.transact([instance(name, it)] for name in names for it in range(50))
    return {"memory": partial(measure_memory, server, names)}


def instance(name: str, number: int) -> Json:
    return {
        "Service": {
            "Verb": "set",
            "Node": "big",
            "Service": {"ID": f"{name}-{number}", "Service": name},
        }
    }


def measure_memory(server: Agent, names: list[str]) -> Figures:
    figures = {}
    for scope in SCOPES:
        client = join_secure(server, cache={"persist": scope})
        for name in 3 * names:
            client.get(f"/v1/health/service/{name}?stale")
        if scope != "off":
            until("the cache is saved", partial(is_saved, client, names[-1]))
        peak = client.memory_mib("VmHWM")
        client.stop()
        client.start()
        client.wait_for_write()
        figures[scope] = max(peak, client.memory_mib("VmHWM"))
        client.stop()
    return figures


def is_saved(client: Agent, name: str) -> bool:
    file = client.data / "cache/lookups"
    return file.exists() and name.encode() in file.read_bytes()


def run(plan: Plan) -> None:
    results = take_turns(
        plan, {"saved-cache": prepare, "large-cache": prepare_large}, plan.among((TRIBUNE,))
    )
    median = partial(results.median, TRIBUNE, "saved-cache.dns")
    peak = partial(results.median, TRIBUNE, "large-cache.memory")
    rows = (
        [
            f"`{it}`",
            cell(median(f"{it}-rate")),
            cell(median(f"{it}-longest"), short, "ms"),
            cell(peak(it), short, "MiB"),
        ]
        for it in SCOPES
    )
    print_table(
        [
            "`cache.persist`",
            "DNS per second",
            "Longest lookup over HTTP",
            "Peak memory with a large cache",
        ],
        rows,
    )
