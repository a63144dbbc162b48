"""What `-secure` costs, through a client agent of three servers."""

import json
import time
from functools import partial

from harness.agent import Agent
from harness.cluster import command, join, start_secure, start_servers
from harness.errors import MeasurementError
from harness.plan import OLD, RELEASES, Plan
from harness.process import Lab
from harness.tables import cell, print_table
from harness.turns import Figures, Rows, take_turns

COLUMNS = {"open": "Open", "secure": "With [`-secure`](security.md)"}
WORKLOADS = ("write", "read")


def prepare(lab: Lab) -> Rows:
    clients = {"open": join(start_servers(lab, 3)[0]), "secure": start_secure(lab)[1]}
    return {it: partial(measure, clients, it) for it in WORKLOADS}


def measure(clients: dict[str, Agent], workload: str) -> Figures:
    return {name: rate(it, workload) for name, it in clients.items()}


def rate(client: Agent, workload: str) -> float:
    move_to_follower(client)
    flags = ["-connections=64", "-value-size=256", f"-duration={client.lab.plan.seconds}s"]
    [row] = json.loads(command(client, "bench", "-format=json", *flags, workload).output())
    return float(row["per_second"])


def move_to_follower(client: Agent) -> None:
    """An agent picks its server at random, and the leader would save it a hop."""
    for _ in range(20):
        if asks_follower(client):
            return
        client.stop()
        client.start()
        client.wait_for_write()
    raise MeasurementError("the client agent always asks the leader")


def asks_follower(client: Agent) -> bool:
    for _ in range(5):
        time.sleep(0.01)
        if client.get("/v1/session/list?stale").headers["X-Consul-LastContact"] != "0":
            return True
    return False


def run(plan: Plan) -> None:
    systems = plan.among(RELEASES)
    results = take_turns(plan, {"secure": prepare}, systems)
    columns = [(it, kind) for it in systems for kind in COLUMNS]
    head = [f"{it.title}, {kind}" if it == OLD else COLUMNS[kind] for it, kind in columns]
    rows = (
        [f"{row}s", *(cell(results.median(it, f"secure.{row}", kind)) for it, kind in columns)]
        for row in WORKLOADS
    )
    print_table(["Per second", *head], rows)
