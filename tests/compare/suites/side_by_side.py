"""Rates, latencies and sizes of all systems."""

import time
from collections.abc import Sequence

from harness.cluster import start_any, start_server
from harness.load import create_instances, create_keys, dns_load, load
from harness.plan import CATALOGS, DNSPERF, ETCD, ZOOKEEPER, Plan
from harness.process import Lab
from harness.server import Server, follower, leader
from harness.tables import Best, Style, print_table, ranked, tenths, whole
from harness.turns import Figures, Results, Rows, afresh, take_turns

# Each line has its label, its row, and the figure of that row.
RATES = [
    ("writes, 1 server, 1 connection", "kv1.lone-write", "rate"),
    ("writes, 1 server", "kv1.write", "rate"),
    ("writes, 3 servers, 1 connection", "kv3.lone-write", "rate"),
    ("writes, 3 servers", "kv3.write", "rate"),
    ("writes at a follower", "kv3.follower-write", "rate"),
    ("reads, 1 server", "kv1.read", "rate"),
    ("reads, 3 servers", "kv3.read", "rate"),
    ("stale reads at a follower", "kv3.follower-read", "rate"),
    ("registrations, 16 connections", "health.instances", "registrations"),
    ("health of 20 instances", "health.instances", "rate"),
    ("DNS, A records of 5 instances", "dns.a", "rate"),
    ("DNS, SRV records", "dns.srv", "rate"),
]
TIMES = [
    ("p99 of writes, 1 server, 1 connection", "kv1.lone-write", "p99"),
    ("p99 of writes, 1 server", "kv1.write", "p99"),
    ("p99 of writes, 3 servers, 1 connection", "kv3.lone-write", "p99"),
    ("p99 of writes, 3 servers", "kv3.write", "p99"),
    ("p99 of reads, 1 server", "kv1.read", "p99"),
    ("p99 of health of 20 instances", "health.instances", "p99"),
    ("p99 of waking 2,000 watchers", "fanout.wake", "p99"),
    ("`kill -9` of the leader, to the next write", "failover.kill", "pause"),
    ("restart with 200,000 keys, to the next write", "memory.keys", "restart"),
]
SIZES = [
    ("memory, idle", "memory.keys", "idle"),
    ("memory, 2,000 instances", "health.instances", "memory"),
    ("memory, 2,000 watchers", "fanout.wake", "memory"),
    ("memory, 200,000 keys", "memory.keys", "memory"),
    ("disk, 200,000 keys", "memory.keys", "disk"),
]


def start_warm(lab: Lab, count: int) -> Sequence[Server]:
    servers = start_any(lab, count)
    create_keys(leader(servers))
    if lab.system == ZOOKEEPER:
        # A cold JVM is up to four times slower.
        load("write", *servers, seconds=20 * lab.plan.scale)
        load("read", *servers, seconds=6 * lab.plan.scale)
    return servers


def at_leader(servers: Sequence[Server]) -> Rows:
    return {
        "write": lambda: load("write", leader(servers)),
        "lone-write": lambda: load("write", leader(servers), connections=1),
        "read": lambda: load("read", leader(servers)),
    }


def kv1(lab: Lab) -> Rows:
    return at_leader(start_warm(lab, 1))


def kv3(lab: Lab) -> Rows:
    servers = start_warm(lab, 3)
    rows = at_leader(servers)
    if lab.system != ETCD:
        rows["follower-read"] = lambda: load("stale-read", follower(servers))
        rows["follower-write"] = lambda: load("write", follower(servers))
    return rows


def health(lab: Lab) -> Rows:
    return {"instances": afresh(lab, register_and_ask)} if lab.system in CATALOGS else {}


def register_and_ask(lab: Lab) -> Figures:
    server = start_server(lab)
    registrations = create_instances(server, 2_000)["rate"]
    return load("health", server) | {"registrations": registrations, "memory": server.memory_mib()}


def dns(lab: Lab) -> Rows:
    if lab.system not in CATALOGS or not DNSPERF.path:
        return {}
    server = start_server(lab)
    create_instances(server, 500)
    return {"a": lambda: dns_load(server, "A"), "srv": lambda: dns_load(server, "SRV")}


def fanout(lab: Lab) -> Rows:
    return {} if lab.system == ETCD else {"wake": afresh(lab, wake)}


def wake(lab: Lab) -> Figures:
    [server], watchers = start_any(lab, 1), lab.plan.scaled(2_000)
    if lab.system == ZOOKEEPER:
        load("wake", server, connections=watchers, count=lab.plan.scaled(15))
    else:
        # A new server may still prepare its log files, and one slow flush would set the p99.
        time.sleep(2)
    sizes = []

    def note_size() -> None:
        sizes.append(server.memory_mib())

    figures = load("wake", server, connections=watchers, count=5, meanwhile=note_size)
    return {"p99": figures["p99"], "memory": max(sizes)}


def memory(lab: Lab) -> Rows:
    return {"keys": afresh(lab, fill_and_restart)}


def fill_and_restart(lab: Lab) -> Figures:
    [server] = start_any(lab, 1)
    idle = server.memory_mib()
    create_keys(server, 200_000)
    full = server.memory_mib()
    server.stop()
    disk = sum(it.stat().st_size for it in server.data.rglob("*") if it.is_file()) / 2**20
    start = time.monotonic()
    server.start()
    server.wait_for_write()
    return {"idle": idle, "memory": full, "disk": disk, "restart": (time.monotonic() - start) * 1e3}


def failover(lab: Lab) -> Rows:
    return {"kill": afresh(lab, kill_leader)}


def kill_leader(lab: Lab) -> Figures:
    servers = start_any(lab, 3)
    time.sleep(3)
    survivor = follower(servers)
    leader(servers).child.kill()
    start = time.monotonic()
    survivor.wait_for_write()
    return {"pause": (time.monotonic() - start) * 1e3}


RATE_SUITES = {it.__name__: it for it in (kv1, kv3, health, dns)}
OTHER_SUITES = {it.__name__: it for it in (fanout, memory, failover)}


def run(plan: Plan) -> None:
    results = take_turns(plan, RATE_SUITES, plan.systems)
    show(results, "Per second", RATES, max, whole)
    results.update(take_turns(plan, OTHER_SUITES, plan.systems))
    show(results, "Milliseconds", TIMES, min, tenths)
    show(results, "MiB", SIZES, min, whole)


def show(
    results: Results, unit: str, lines: list[tuple[str, str, str]], best: Best, style: Style
) -> None:
    systems = results.plan.systems
    rows = (
        [label, *ranked([results.median(it, row, figure) for it in systems], best, style)]
        for label, row, figure in lines
    )
    print_table([unit, *(it.title for it in systems)], rows)
