"""What applications see in production: a client agent of three secure servers."""

from functools import partial

from harness.agent import Agent
from harness.cluster import keep_at_follower, start_production
from harness.load import bench
from harness.plan import CATALOGS, CONSUL, OLD, TRIBUNE, Plan, Program
from harness.process import Lab, cpu_ms
from harness.tables import cell, hundredths, print_table, ranked, whole
from harness.turns import Figures, Results, Rows, take_turns

PEERS = (OLD, CONSUL)
# Each row has its label, its workload, and its number of connections.
ROWS = {
    "lone-read": ("reads, 1 connection", "read", 1),
    "lone-write": ("writes, 1 connection", "write", 1),
    "read": ("reads", "read", 64),
    "write": ("writes", "write", 64),
    "health": ("health of a service", "health", 64),
}


def prepare(lab: Lab) -> Rows:
    servers, client = start_production(lab)
    ask = partial(measure, client, [*servers, client], create_token(client))
    return {name: partial(ask, workload, count) for name, (_, workload, count) in ROWS.items()}


def create_token(agent: Agent) -> str:
    """A token with only the permissions that the generator needs."""
    kinds = ("key", "node", "service")
    rules = "\n".join(f'{it}_prefix "tribune-bench-" {{ policy = "write" }}' for it in kinds)
    agent.put("/v1/acl/policy", {"Name": "bench", "Rules": rules})
    return agent.put("/v1/acl/token", {"Policies": [{"Name": "bench"}]}).field("SecretID")


def measure(client: Agent, agents: list[Agent], token: str, workload: str, count: int) -> Figures:
    keep_at_follower(client)
    before = cpu_ms(agents)
    figures = bench(client, token, workload, count)
    return figures | {"processor": (cpu_ms(agents) - before) * 1e3 / figures["requests"]}


def cells(results: Results, systems: list[Program], row: str) -> list[str]:
    rates = [results.median(it, row, "rate") for it in systems]
    processor = results.median(TRIBUNE, row, "processor")
    ratios = (results.ratio(TRIBUNE, it, row, "rate") for it in results.plan.among(PEERS))
    multiples = (cell(it, hundredths) for it in ratios)
    return [*ranked(rates, max, whole), *multiples, cell(processor, whole, "µs")]


def run(plan: Plan) -> None:
    systems = plan.among(CATALOGS)
    results = take_turns(plan, {"production": prepare}, systems)
    head = ["Per second", *(it.title for it in systems)]
    head += [
        *(f"Times {it.title}'s" for it in plan.among(PEERS)),
        "Tribune's processor time for each",
    ]
    rows = (
        [label, *cells(results, systems, f"production.{name}")]
        for name, (label, _, _) in ROWS.items()
    )
    print_table(head, rows)
