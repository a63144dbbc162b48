"""Half of 100,000 instances fail and return, beside watchers and a steady writer.

This must end within a minute, with no election, no failed write, and the true state at all
watchers.
"""

import itertools
import json
import re
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from threading import Event

from harness.api import Connection, Json
from harness.cluster import start_secure
from harness.data import REGISTER, health, host, ten_services
from harness.errors import FAILURES, MeasurementError
from harness.plan import RELEASES, TRIBUNE, Plan, say
from harness.process import Lab
from harness.server import leader
from harness.tables import cell, print_table, short, whole
from harness.turns import Figures, Rows, afresh, take_turns
from harness.watchers import Watcher, Watchers

GROUP = 50
"""The number of nodes that run the same ten services."""
FAILING = (50, 30, 20, 0)
"""How many nodes fail in each group in turn. The first two make mass failures."""
REPORTERS = 8

LINES = [
    ("instances that fail and return", "instances", whole, ""),
    ("mass failures that begin and end", "mass-failures", whole, ""),
    ("watchers", "watchers", whole, ""),
    ("watchers with a wrong state, after the failure or the return", "wrong-watchers", whole, ""),
    ("elections", "elections", whole, ""),
    ("failed writes", "failed-writes", whole, ""),
    ("slowest write of the steady writer", "slowest-steady", whole, "ms"),
    ("slowest write of all", "slowest", whole, "ms"),
    ("duration", "seconds", short, "s"),
]
BOUNDS = {"wrong-watchers": 0, "elections": 0, "failed-writes": 0, "seconds": 60}


class Storm:
    def __init__(self, lab: Lab) -> None:
        self.servers, self.client = start_secure(lab)
        self.groups = range(len(FAILING) * lab.plan.scaled(50))
        nodes = range(len(self.groups) * GROUP)
        leader(self.servers).transact(host(it, ten_services(it // GROUP)) for it in nodes)
        self.failing = [it for it in nodes if it % GROUP < FAILING[it // GROUP % len(FAILING)]]
        self.watchers = lab.enter_context(closing(Watchers()))
        self.watched = [(group, it) for group in self.groups for it in self.watch(group)]
        self.pool, self.over = lab.enter_context(ThreadPoolExecutor(REPORTERS + 1)), Event()
        lab.callback(self.over.set)
        self.errors: list[Exception] = []
        self.slowest = 0.0

    def watch(self, group: int) -> list[Watcher]:
        """Watches three services: at a server, through the client agent, and in its view."""
        paths = [f"/v1/health/service/{it}?passing" for it in ten_services(group)]
        at_server = self.watchers.add(self.servers[group % len(self.servers)], [paths[0]])
        return at_server + self.watchers.add(self.client, [paths[1], paths[2] + "&cached"])

    def measure(self) -> Figures:
        term, start = leader(self.servers).term(), time.monotonic()
        writer = self.pool.submit(self.write, "/v1/kv/steady", steady_values())
        self.report("critical")
        wrong, begun = self.wrong_watchers(set(self.failing)), self.mass_failures()
        self.report("passing")
        wrong += self.wrong_watchers(set())
        seconds = time.monotonic() - start
        self.over.set()
        if self.errors:
            say(f"The first failed write: {self.errors[0]}")
        elif (left := self.mass_failures()) or not begun:
            raise MeasurementError(f"{begun} mass failures have begun, and {left} remain")
        return {
            "instances": 10 * len(self.failing),
            "mass-failures": begun,
            "watchers": len(self.watched),
            "wrong-watchers": wrong,
            "elections": max(it.term() for it in self.servers) - term,
            "slowest-steady": writer.result(),
            "slowest": max(writer.result(), self.slowest),
            "failed-writes": len(self.errors),
            "seconds": seconds,
        }

    def write(self, path: str, bodies: Iterable[Json]) -> float:
        """Writes through the client agent, and returns the milliseconds of the slowest write."""
        slowest = 0.0
        with closing(Connection(self.client.host, self.client.token)) as connection:
            for body in itertools.takewhile(lambda _: not self.over.is_set(), bodies):
                start = time.monotonic()
                try:
                    connection.call("PUT", path, body)
                except FAILURES as error:
                    self.errors.append(error)
                slowest = max(slowest, time.monotonic() - start)
        return slowest * 1e3

    def report(self, status: str) -> None:
        """Sets the health of the failing nodes as fast as possible, with one write for each."""
        tasks = []
        for first in range(REPORTERS):
            nodes = self.failing[first::REPORTERS]
            bodies = (health(it, ten_services(it // GROUP), status) for it in nodes)
            tasks.append(self.pool.submit(self.write, REGISTER, bodies))
        while not all(it.done() for it in tasks):
            self.watchers.serve(0.05)
        self.slowest = max(self.slowest, *(it.result() for it in tasks))

    def wrong_watchers(self, failed: set[int]) -> int:
        """Counts the watchers that do not have exactly the healthy nodes within ten seconds."""
        end = time.monotonic() + 10
        while True:
            wrong = sum(nodes_in(it) != nodes_of(group) - failed for group, it in self.watched)
            if not wrong or end < time.monotonic():
                return wrong
            time.sleep(0.1)
            self.watchers.serve(0)

    def mass_failures(self) -> int:
        gauges = json.loads(leader(self.servers).get("/v1/agent/metrics").body)["Gauges"]
        return sum(int(it["Value"]) for it in gauges if it["Name"].endswith("state.mass_failures"))


def nodes_of(group: int) -> set[int]:
    return set(range(group * GROUP, (group + 1) * GROUP))


def nodes_in(watcher: Watcher) -> set[int]:
    return set(map(int, re.findall(rb'"host-(\d+)"', watcher.last.body)))


def steady_values() -> Iterator[int]:
    for value in itertools.count():
        yield value
        time.sleep(0.01)


def prepare(lab: Lab) -> Rows:
    return {"half": afresh(lab, lambda it: Storm(it).measure())}


def run(plan: Plan) -> None:
    systems = plan.among(RELEASES)
    # A median of several rounds could hide an election.
    results = take_turns(replace(plan, rounds=1), {"storm": prepare}, systems)
    rows = (
        [label, *(cell(results.median(it, "storm.half", figure), style, unit) for it in systems)]
        for label, figure, style, unit in LINES
    )
    print_table(["", *(it.title for it in systems)], rows)
    for figure, bound in BOUNDS.items():
        value = results.median(TRIBUNE, "storm.half", figure)
        if value is not None and value > bound:
            plan.fail(f"storm: {figure} is {value:.0f}, above {bound}")
