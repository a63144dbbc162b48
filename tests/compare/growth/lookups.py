"""Lookups of services by HTTP, DNS and templates."""

import time
from functools import partial
from pathlib import Path

from growth.meter import FLAT, LINEAR, Meter, Operation, Row, Rows, Suite, getting, steps
from harness.agent import Agent
from harness.cluster import command, join, start_server
from harness.data import (
    SERIALS,
    flapping,
    host,
)
from harness.errors import until
from harness.process import Process, read


def service(lab: Meter, n: int) -> Rows:
    """One service of N instances, one of which flaps."""
    server = start_server(lab)
    client, flap = join(server), flapping(server, 0, "web")
    server.transact(host(it, ["web"]) for it in range(n))
    server.connection.call("POST", "/v1/query", {"Name": "web", "Service": {"Service": "web"}})
    path = "/v1/health/service/web?passing"
    view, dig = [f"{path}&cached"], partial(client.dig, "web.service.consul")
    yield Row("poll", LINEAR, lambda: lab.cost(getting(server, path), 10))
    yield Row("watch-20", LINEAR, lambda: lab.watched(server, [path] * 20, flap, 2))
    yield Row("watch-through-client", LINEAR, lambda: lab.watched(client, [path], flap, of=server))
    yield Row("template-at-server", FLAT, lambda: cost_of_template(lab, server, client, flap))
    yield Row("view-at-server", FLAT, lambda: lab.watched(client, view, flap, of=server))
    yield Row("view-at-client", LINEAR, lambda: lab.watched(client, view, flap, of=client))
    yield Row("dns", FLAT, lambda: lab.cost(dig, 400))
    yield Row("dns-tag", FLAT, lambda: lab.cost(lambda: client.dig("prod.web.service.consul"), 400))
    yield Row("dns-after-flap", FLAT, lambda: lab.cost(steps(flap, lab.settle, dig), 6, of=client))
    yield Row("dns-query", FLAT, lambda: lab.cost(lambda: client.dig("web.query.consul"), 50))
    yield Row("client-memory", LINEAR, client.memory_mib, "MiB")


def cost_of_template(lab: Meter, server: Agent, client: Agent, flap: Operation) -> float:
    process, output = start_template(client, ["web"])

    def change() -> None:
        before = read(output)
        flap()
        until("the template has the change", lambda: read(output) != before)

    cost = lab.cost(change, 6, of=server)
    process.stop()
    return cost


def templates(lab: Meter, n: int) -> Rows:
    """Twenty templates, each of N services that do not change, while another check flaps."""
    server = start_server(lab)
    client = join(server)
    server.transact(host(it, [f"app-{it}"]) for it in range(n + 1))
    for _ in range(20):
        start_template(client, [f"app-{it}" for it in range(n)])
    flap = steps(flapping(server, n, f"app-{n}"), lambda: time.sleep(0.05))
    yield Row("bystander", FLAT, lambda: lab.cost(flap, 10))
    yield Row("bystander-at-server", FLAT, lambda: lab.cost(flap, 10, of=server))


def start_template(agent: Agent, services: list[str]) -> tuple[Process, Path]:
    output = agent.lab.directory / f"template-{next(SERIALS)}"
    source = output.with_suffix(".in")
    text = '{{ range service "NAME" }}{{ .Address }}:{{ .Port }}\n{{ end }}'
    source.write_text("".join(text.replace("NAME", it) for it in services))
    process = command(agent, "template", f"-template={source}:{output}")
    until("the template is rendered", lambda: read(output))
    return process, output


SUITES = [Suite(service, 300, "instances", least=2), Suite(templates, 4, "services")]
