"""What applications see, which ask the client agent of their machine."""

from functools import partial

from harness.agent import Agent
from harness.cluster import join, start_server
from harness.load import create_instances, create_keys, dns_load, load
from harness.plan import CATALOGS, CONSUL, DNSPERF, OLD, TRIBUNE, Plan
from harness.process import Lab
from harness.tables import cell, print_table, short, whole
from harness.turns import Figures, Results, Rows, take_turns

LABELS = {
    "write": "writes",
    "read": "reads",
    "health": "health of 20 instances",
    "stale-health": "the same with `?stale`",
    "dns": "DNS, A records of services with 20 instances",
}


def prepare(lab: Lab) -> Rows:
    server = start_server(lab)
    create_instances(server, 2_000)
    create_keys(server)
    client = join(server)
    return {it: partial(ask, client, server, it) for it in LABELS if it != "dns" or DNSPERF.path}


def ask(client: Agent, server: Agent, workload: str) -> Figures:
    before = server.cpu_ms()
    figures = dns_load(client, "A") if workload == "dns" else load(workload, client)
    return figures | {"server": (server.cpu_ms() - before) * 1e3 / figures["requests"]}


def microseconds(value: float) -> str:
    if value < 0.1:
        return "under 0.1"
    return short(value) if value < 1 else whole(value)


def cells(results: Results, row: str) -> list[str]:
    rate, consul = results.median(TRIBUNE, row, "rate"), results.median(CONSUL, row, "rate")
    return [
        cell(rate),
        cell(rate / consul if rate and consul else None, short),
        cell(results.median(TRIBUNE, row, "server"), microseconds, "µs"),
        *(cell(results.median(it, row, "rate")) for it in results.plan.among((OLD,))),
    ]


def run(plan: Plan) -> None:
    results = take_turns(plan, {"client": prepare}, plan.among(CATALOGS))
    head = ["", "Per second", "Times Consul's", "Server time for each"]
    head += [f"{it.title}, per second" for it in plan.among((OLD,))]
    print_table(head, ([label, *cells(results, f"client.{it}")] for it, label in LABELS.items()))
