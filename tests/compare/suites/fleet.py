"""Three servers with access control, and thousands of light agents, whose views are confirmed."""

import json
import time
import uuid
from functools import partial

from harness.agent import Agent
from harness.cluster import command, start_servers
from harness.plan import OLD, RELEASES, Plan
from harness.process import Lab, Process, cpu_ms
from harness.tables import cell, print_table, short, whole
from harness.turns import Figures, Rows, afresh, take_turns

SIZES = (1_000, 10_000)
LINES = [
    ("a change reaches all its subscribers, p50", "p50", whole, "ms"),
    ("the same, p99", "p99", whole, "ms"),
    ("processor time of a server meanwhile, of one core", "busy", whole, "%"),
    ("all agents subscribe at once", "subscribe", short, "s"),
    ("all agents move to another server at once", "reconnect", short, "s"),
    ("elections", "elections", whole, ""),
    ("peak memory of a server", "memory", whole, "MiB"),
]


def prepare(lab: Lab) -> Rows:
    return {str(it): afresh(lab, partial(measure, lab.plan.scaled(it, 20))) for it in SIZES}


def measure(agents: int, lab: Lab) -> Figures:
    # The light agents of earlier releases send no token.
    token = "" if lab.system == OLD else str(uuid.uuid4())
    # These servers have the default `raft_multiplier`.
    servers, seconds = start_servers(lab, 3, token, performance={}), 4 * lab.plan.seconds
    term = servers[0].term()
    flags = [f"-agents={agents}", "-instances=20", "-views=20", f"-duration={seconds}s", "-confirm"]
    bench = command(servers[0], "bench", "-format=json", "-timeout=60s", *flags, "fleet")
    busy = busy_percent(servers, bench, 0.9 * seconds)
    rows = steps_of(bench)
    if elections := max(it.term() for it in servers) - term:
        lab.plan.fail(f"{lab.system.title} has held {elections} elections with {agents:,} agents")
    return {
        "p50": rows["deliver"]["p50_ms"],
        "p99": rows["deliver"]["p99_ms"],
        "busy": busy,
        "subscribe": rows["subscribe"]["max_ms"] / 1e3,
        "reconnect": rows["reconnect"]["max_ms"] / 1e3,
        "elections": elections,
        "memory": max(it.memory_mib("VmHWM") for it in servers),
    }


def steps_of(bench: Process) -> dict[str, Figures]:
    """An election is an error for `tribune bench`, but the only one that leaves valid figures."""
    rows = json.loads(bench.output(statuses=(0, 2)))
    errors = {it["first_error"] for it in rows if it["errors"]}
    if bench.child.returncode and errors != {"the servers have held an election"}:
        raise bench.error(f"has had errors: {errors}")
    return {it["workload"]: it for it in rows}


def busy_percent(servers: list[Agent], bench: Process, seconds: float) -> float:
    """The load of the mean server, from the first change of health on."""
    while b"tribune-bench" not in servers[0].get("/v1/health/state/critical?stale").body:
        if not bench.is_running():
            raise bench.error("has ended before the first change")
        time.sleep(seconds / 40)
    before = cpu_ms(servers)
    time.sleep(seconds)
    return 100 * (cpu_ms(servers) - before) / len(servers) / (seconds * 1e3)


def run(plan: Plan) -> None:
    systems = plan.among(RELEASES)
    results = take_turns(plan, {"fleet": prepare}, systems)
    columns = [(it, size) for it in systems for size in SIZES]
    head = [f"{it.title}, {size:,}" if it == OLD else f"{size:,}" for it, size in columns]
    rows = []
    for label, figure, style, unit in LINES:
        values = (results.median(it, f"fleet.{size}", figure) for it, size in columns)
        rows.append([label, *(cell(it, style, unit) for it in values)])
    print_table(["Agents", *head], rows)
