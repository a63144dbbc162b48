"""Large catalogs, and wide outages in them."""

import time
from collections.abc import Callable

from growth.meter import FLAT, LINEAR, Meter, Row, Rows, Suite, getting, steps
from harness.agent import chunks
from harness.api import Json
from harness.cluster import join, start_server
from harness.data import (
    REGISTER,
    SERIALS,
    check,
    flapping,
    health,
    host,
    ten_services,
    update,
    writing,
)


def catalog(lab: Meter, n: int) -> Rows:
    """N instances with a check: 10 on each node, and 50 of each service."""
    server = start_server(lab, ui=True)
    server.transact(host(it, ten_services(it // 50)) for it in range(n // 10))
    flap = flapping(server, 0, "app-0")
    services, state = "/v1/catalog/services", "/v1/health/state"

    def move() -> None:
        server.put(REGISTER, update(1, Service={"Service": "app-1", "Port": next(SERIALS)}))

    def after_flap(path: str, times: int = 10) -> Callable[[], float]:
        return lambda: lab.cost(steps(flap, getting(server, path)), times)

    def beside(path: str, watchers: int = 1) -> Callable[[], float]:
        return lambda: lab.watched(server, [path] * watchers, flap)

    def beside_long_lists() -> float:
        return lab.watched(
            server, [f"{state}/any"] * 3, steps(flap, lab.watchers.serve_together), 1
        )

    yield Row("memory", LINEAR, server.memory_mib, "MiB")
    yield Row("idle-second", FLAT, lambda: lab.idle_second(server))
    yield Row("flap", FLAT, lambda: lab.cost(flap, 50))
    yield Row("register", FLAT, lambda: lab.cost(move, 50))
    yield Row("lookup", FLAT, after_flap("/v1/health/service/app-0", 20))
    yield Row("watch-services", LINEAR, lambda: lab.watched(server, [services] * 10, move))
    yield Row("watch-services-of-rack", FLAT, beside(f"{services}?node-meta=rack:r9"))
    yield Row("watch-services-filter", FLAT, beside(f"{services}?filter=public+in+ServiceTags"))
    yield Row("watch-state-any", LINEAR, beside_long_lists)
    yield Row("watch-state-critical", FLAT, beside(f"{state}/critical", watchers=10))
    yield Row("checks-of-rack", FLAT, after_flap(f"{state}/any?node-meta=rack:r9"))
    yield Row("metrics", FLAT, after_flap("/v1/agent/metrics"))
    yield Row("diagnose", LINEAR, after_flap("/v1/operator/diagnose"))
    yield Row("summaries", LINEAR, after_flap("/v1/internal/ui/services", 2))
    yield Row("page-services", LINEAR, after_flap("/ui/dc1/services"))
    yield Row("page-nodes", LINEAR, after_flap("/ui/dc1/nodes"))
    yield Row("page-search", LINEAR, after_flap("/ui/dc1/search?q=app-17"))
    yield Row("backup", LINEAR, lambda: lab.once(getting(server, "/v1/snapshot")))
    yield Row("restart", LINEAR, lambda: lab.restart(server))
    yield Row("joining-server", LINEAR, lambda: join(server, server=True).cpu_ms())


def bystanders(lab: Meter, n: int) -> Rows:
    """N watchers of rows that do not change, while another check flaps."""
    server = start_server(lab)
    server.transact(host(it, [f"app-{it // 5}"]) for it in range(5 * n))
    server.transact([host(60_000, ["other"])])
    server.put_all(REGISTER, map(native_service, range(n)))
    flap = flapping(server, 60_000, "other")

    def beside(prefix: str) -> Callable[[], float]:
        return lambda: lab.watched(server, [f"{prefix}{it}" for it in range(n)], flap)

    yield Row("service", FLAT, beside("/v1/health/service/app-"))
    yield Row("node", FLAT, beside("/v1/catalog/node/host-"))
    yield Row("node-named-db", FLAT, beside("/v1/catalog/node/db"))
    yield Row("connect", FLAT, beside("/v1/health/connect/native-"))


def native_service(number: int) -> Json:
    service: Json = {"Service": f"native-{number}", "Port": 1, "Connect": {"Native": True}}
    return {"Node": f"db{number}", "Address": "127.10.0.1", "Service": service}


def outage(lab: Meter, n: int) -> Rows:
    """N services of three instances, all of which fail after the first row."""
    server, nodes = start_server(lab, ui=True), range(n * 3 // 10)
    server.transact(host(it, ten_services(it // 3)) for it in nodes)
    write = writing(server)
    yield Row("put-key-calm", FLAT, lambda: lab.cost(write, 200))
    failures = (health(it, ten_services(it // 3), "critical") for it in nodes)
    cost = lab.once(lambda: server.put(REGISTER, next(failures)), len(nodes))
    yield Row("fail-node", FLAT, lambda: cost)
    yield Row("put-key", FLAT, lambda: lab.cost(write, 200))
    yield Row("page-keys", FLAT, lambda: lab.cost(steps(write, getting(server, "/ui/dc1/kv/")), 20))


def expiry(lab: Meter, n: int) -> Rows:
    """N services with a watcher each, whose mass failures end one after the other."""
    server = start_server(lab, mass_failure={"duration": "10s"})
    server.transact(host(it, [f"app-{it // 3}"]) for it in range(3 * n))
    for nodes in chunks(range(3 * n), 3):
        checks = (check(it, f"app-{it // 3}", "critical") for it in nodes)
        server.put("/v1/txn", [{"Check": {"Verb": "set", "Check": it}} for it in checks])
        time.sleep(4 / n)
    end = time.monotonic() + 11
    lab.watchers.add(server, (f"/v1/health/service/app-{it}?passing" for it in range(n)))
    while time.monotonic() < end:
        lab.watchers.serve(0.1)
    yield Row("answers-per-watcher", FLAT, lambda: lab.watchers.answers / n, "answers")


SUITES = [
    Suite(catalog, 10_000, "instances", least=20),
    Suite(bystanders, 100, "watchers"),
    Suite(outage, 500, "services", least=10),
    Suite(expiry, 10, "failed services"),
]
