"""Many operations on the production set-up, one at a time."""

import json
import math
from functools import partial

from harness.agent import Agent
from harness.api import DNS_PORT, PORT, Json
from harness.cluster import add_datacenter, command_variables, keep_at_follower, start_production
from harness.load import GENERATOR
from harness.plan import CATALOGS, CONSUL, OLD, TRIBUNE, Plan, Program
from harness.process import Lab, Process
from harness.tables import cell, hundredths, print_table, three_digits
from harness.turns import Figures, Results, Rows, take_turns
from wide import common, data, own
from wide.steps import Row

XDS_PORT = 18_000
SHARE = 1 / 25
"""The part of `--seconds` that a turn takes."""


def prepare(lab: Lab) -> Rows:
    is_consul = lab.system == CONSUL
    settings: dict[str, Json] = {} if is_consul else {"ui": True, "ports": {"xds": XDS_PORT}}
    servers, client = start_production(lab, **settings)
    remote = add_datacenter(servers[0], client)
    data.fill_datacenter(remote)
    data.fill(client)
    data.write_files(lab.directory)
    reader = data.create_tokens(client)
    if is_consul:
        # Its second datacenter copies no tokens.
        data.create_reader(remote, reader)
    allow_dns(client, reader)
    rows = common.ROWS if is_consul else common.ROWS | own.ROWS
    return {label: partial(measure, client, reader, it) for label, it in rows.items()}


def allow_dns(client: Agent, token: str) -> None:
    client.put("/v1/agent/token/default", {"Token": token})


def measure(client: Agent, reader: str, row: Row) -> Figures:
    lab, process = client.lab, client.child
    keep_at_follower(client)
    if client.child is not process:
        allow_dns(client, reader)
    script = {
        "host": client.host,
        "ports": {"http": PORT, "dns": DNS_PORT, "xds": XDS_PORT},
        "directory": str(lab.directory),
        "variables": {"binary": lab.system.path, "token": client.token, "reader": reader},
        "seconds": lab.plan.seconds * SHARE,
        **row._asdict(),
    }
    file = lab.directory / "script.json"
    file.write_text(json.dumps(script))
    generator = Process(lab, GENERATOR, f"script={file}", **command_variables(client))
    figures: Figures = json.loads(generator.output())
    return figures


def show(results: Results, labels: list[str], peers: list[Program]) -> list[float]:
    """Prints a table, and returns the ratios to the last peer, by which it is ordered."""
    lines = []
    for label in labels:
        row = f"wide.{label}"
        times = [results.median(it, row, "ms") for it in (TRIBUNE, *peers)]
        ratios = [results.ratio(it, TRIBUNE, row, "ms") for it in peers]
        cells = [
            *(cell(it, three_digits) for it in times),
            *(cell(it, hundredths) for it in ratios),
        ]
        lines.append((ratios[-1] if ratios else None, [label, *cells]))
    lines.sort(key=lambda it: 0 if it[0] is None or math.isnan(it[0]) else it[0])
    head = ["Milliseconds", *(it.title for it in (TRIBUNE, *peers))]
    print_table([*head, *(f"Times {it.title}'s speed" for it in peers)], (it[1] for it in lines))
    return [it for it, _ in lines if it is not None]


def run(plan: Plan) -> None:
    results = take_turns(plan, {"wide": prepare}, plan.among(CATALOGS), calm=0.02)
    show(results, list(own.ROWS), plan.among((OLD,)))
    ratios = show(results, list(common.ROWS), plan.among((OLD, CONSUL)))
    if CONSUL in plan.systems:
        slower, below = (sum(it < bound for it in ratios) for bound in (1, 2))
        failed = sum(map(math.isnan, ratios))
        print(
            f"Of {len(ratios)} rows, {slower} are slower than Consul's,",
            f"and {below} are below twice its speed." + f" {failed} have failed." * (failed > 0),
            end="\n\n",
        )
