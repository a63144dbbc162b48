"""How much of their rate eight writers keep if each write wakes many watchers."""

from harness.agent import Agent
from harness.cluster import start_server
from harness.load import SERVICES, create_instances, create_keys, load
from harness.plan import CATALOGS, CONSUL, Plan, Program
from harness.process import Lab, Process
from harness.tables import print_table, ranked, short
from harness.turns import Figures, Rows, take_turns

LABELS = {
    "writers.keys": ["2,000 of unused prefixes in `config/`", "one of 100 keys in `config/`"],
    "writers.services": [
        "200 of `/v1/catalog/services`",
        "the port of one of 1,000 instances of 100 services",
    ],
}


def prepare(lab: Lab) -> Rows:
    server, scaled = start_server(lab), lab.plan.scaled
    create_keys(server, 100)
    create_instances(server, 1_000)
    return {
        "keys": lambda: measure(server, "write", scaled(100), scaled(2_000)),
        "services": lambda: measure(server, "move", scaled(1_000, SERVICES), scaled(200)),
    }


def measure(server: Agent, workload: str, keys: int, watchers: int) -> Figures:
    # Queries of the last round may outlive their connections, until a write wakes them.
    load(workload, server, connections=8, keys=keys, seconds=0.3)
    alone = load(workload, server, connections=8, keys=keys)["rate"]
    beside = load(workload, server, connections=8, keys=keys, watchers=watchers)["rate"]
    return {"alone": alone, "beside": beside, "kept": 100 * beside / alone}


def title(plan: Plan, system: Program) -> str:
    if system != CONSUL:
        return system.title
    with Lab(plan, system) as lab:
        return Process(lab, system.path, "version").output().splitlines()[0].replace(" v", " ")


def run(plan: Plan) -> None:
    systems = plan.among(CATALOGS)
    results = take_turns(plan, {"writers": prepare}, systems)
    rows = (
        labels + ranked([results.median(it, row, "kept") for it in systems], max, short, "%")
        for row, labels in LABELS.items()
    )
    head = ["Watchers", "Each write changes", *(title(plan, it) for it in systems)]
    print_table(head, rows, labels=2)
