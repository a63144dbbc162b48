"""What `-secure` costs, through a client agent of three servers."""

from functools import partial

from harness.agent import Agent
from harness.cluster import join, keep_at_follower, start_at_follower, start_secure, start_servers
from harness.load import bench
from harness.plan import OLD, RELEASES, Plan
from harness.process import Lab
from harness.tables import cell, print_table
from harness.turns import Figures, Rows, take_turns

COLUMNS = {"open": "Open", "secure": "With [`-secure`](security.md)"}
WORKLOADS = ("write", "read")


def prepare(lab: Lab) -> Rows:
    clients = {"open": join(start_servers(lab, 3)[0]), "secure": start_secure(lab)[1]}
    for client in clients.values():
        start_at_follower(client)
    return {it: partial(measure, clients, it) for it in WORKLOADS}


def measure(clients: dict[str, Agent], workload: str) -> Figures:
    rates = {}
    for name, client in clients.items():
        keep_at_follower(client)
        rates[name] = bench(client, client.token, workload, connections=64)["rate"]
    return rates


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
