"""The services and checks of one client agent."""

import itertools
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from growth.meter import FLAT, LINEAR, NEVER, Meter, Row, Rows, Suite, getting
from harness.agent import Agent
from harness.api import Json, resolves
from harness.cluster import join, start_server
from harness.data import (
    SERIALS,
)
from harness.errors import until

ADD_SERVICE, ADD_CHECK = "/v1/agent/service/register", "/v1/agent/check/register"


def agent(lab: Meter, n: int) -> Rows:
    """N services with a TTL check."""
    server = start_server(lab)
    client, verbs = join(server), itertools.cycle(["fail", "pass"])
    client.put_all(ADD_SERVICE, map(definition, range(n)))
    heartbeat = partial(client.put, "/v1/agent/check/pass/service:app-1")

    def flap() -> None:
        client.put(f"/v1/agent/check/{next(verbs)}/service:app-0")

    def move() -> None:
        client.put(ADD_SERVICE, definition(2, next(SERIALS)))

    yield Row("memory", LINEAR, client.memory_mib, "MiB")
    yield Row("idle-second", FLAT, lambda: lab.idle_second(client))
    yield Row("heartbeat", FLAT, lambda: lab.cost(heartbeat, 50))
    yield Row("flap", FLAT, lambda: lab.cost(flap, 20))
    yield Row("register", FLAT, lambda: lab.cost(move, 20))
    yield Row("list", LINEAR, lambda: lab.cost(getting(client, "/v1/agent/services"), 10))
    yield Row("restart", LINEAR, lambda: lab.restart(client))
    for it in range(1, n):
        client.get(f"/v1/health/service/app-{it}?stale")
    yield Row("flap-beside-views", FLAT, lambda: lab.cost(flap, 20))
    client.put_all(ADD_CHECK, map(alias, range(2, n, 2)))
    yield Row("flap-beside-aliases", FLAT, lambda: lab.cost(flap, 20))
    yield Row("http-check", FLAT, lambda: cost_of_probe(server, client, n))


def definition(number: int, port: int = 1) -> Json:
    return {"Name": f"app-{number}", "Port": port, "Check": {"TTL": "1h", "Status": "passing"}}


def alias(number: int) -> Json:
    own, other = f"app-{number}", f"app-{number + 1}"
    return {"Name": f"alias-{number}", "ServiceID": own, "AliasService": other}


def cost_of_probe(server: Agent, client: Agent, n: int) -> float:
    probe = {"HTTP": f"http://{server.address}/v1/status/leader", "Interval": "5s"}
    checks = ({"Name": f"http-{it}", "ServiceID": f"app-{it}", **probe} for it in range(n))
    client.put_all(ADD_CHECK, checks)
    time.sleep(6)
    before = client.cpu_ms()
    time.sleep(5)
    return (client.cpu_ms() - before) / n


def restart(lab: Meter, n: int) -> Rows:
    """N healthy services with a TCP check, whose agent restarts without leaving."""
    server = start_server(lab)
    client = join(server, leave_on_terminate=False)
    # The kernel completes the few connections of the checks without an `accept`.
    lab.enter_context(socket.create_server((client.host, 8080), backlog=4096))
    probe = {"TCP": f"{client.host}:8080", "Interval": "10s"}
    client.put_all(ADD_SERVICE, ({"Name": f"app-{it}", "Check": probe} for it in range(n)))
    names = [f"app-{it}.service.consul" for it in range(n)]
    until("all checks pass", lambda: all(resolves(server.host, it) for it in names))
    yield Row("missed-lookups", NEVER, lambda: missed_in_restart(server, client, names), "lookups")


def missed_in_restart(server: Agent, client: Agent, names: list[str]) -> int:
    with ThreadPoolExecutor(1) as pool:
        missed = pool.submit(count_missed, server, names)
        client.stop(signal.SIGTERM)
        client.start()
        client.wait_for_write()
        if missed.done() and not missed.result():
            raise client.error("has restarted only after the last lookup")
        return missed.result()


def count_missed(server: Agent, names: list[str]) -> int:
    missed, end = 0, time.monotonic() + 12
    while time.monotonic() < end:
        missed += sum(not resolves(server.host, it) for it in names)
        time.sleep(0.01)
    return missed


SUITES = [Suite(agent, 100, "services", least=4), Suite(restart, 1, "service")]
