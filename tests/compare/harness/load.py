"""Runs the generators: `loadgen`, `tribune bench` and `dnsperf`."""

import json
import re
import subprocess
import sys
from collections.abc import Callable

from harness.agent import Agent
from harness.api import DNS_PORT
from harness.plan import DNSPERF, ROOT, TARGET, TRIBUNE, say
from harness.process import Process
from harness.server import Server
from harness.turns import Figures

BUILD = TARGET / "loadgen"
GENERATOR = str(BUILD / "release/loadgen")
KEYS, SERVICES = 10_000, 100


def build_generator(has_peers: bool) -> None:
    manifest = ROOT / "tests/compare/loadgen/Cargo.toml"
    flags = ["--release", "--locked", f"--manifest-path={manifest}", f"--target-dir={BUILD}"]
    flags += [] if has_peers else ["--no-default-features"]
    if subprocess.call(["cargo", "build", *flags], cwd=ROOT) != 0:
        sys.exit("The load generator does not build. For etcd and ZooKeeper, it needs `protoc`.")


def load(
    workload: str,
    *servers: Server,
    meanwhile: Callable[[], object] = lambda: None,
    **settings: float,
) -> Figures:
    """Returns `requests`, `rate` and `p99`. `loadgen/src/job.rs` explains the settings."""
    lab = servers[0].lab
    job = {
        "protocol": servers[0].protocol,
        "workload": workload,
        "addresses": ",".join(it.address for it in servers),
        "connections": 64,
        "count": 0,
        "seconds": lab.plan.seconds,
        "keys": lab.plan.scaled(KEYS),
        "watchers": 0,
        **settings,
    }
    arguments = (f"{name}={value}" for name, value in job.items())
    generator = Process(lab, GENERATOR, *arguments)
    generator.wait(meanwhile)
    figures: Figures = json.loads(generator.output())
    return figures


def bench(agent: Agent, token: str, workload: str, connections: int) -> Figures:
    """Returns `requests` and `rate`. All systems get the generator of the new binary."""
    flags = [f"-connections={connections}", f"-duration={agent.lab.plan.seconds}s"]
    flags += ["-keys=100", "-value-size=256", "-format=json", f"-http-addr={agent.address}"]
    generator = Process(agent.lab, TRIBUNE.path, "bench", *flags, workload, CONSUL_HTTP_TOKEN=token)
    [row] = json.loads(generator.output())
    return {"requests": row["successes"], "rate": row["per_second"]}


def create_keys(server: Server, count: int = KEYS) -> None:
    count = server.lab.plan.scaled(count)
    load("create", server, count=count, keys=count)


def create_instances(server: Agent, count: int) -> Figures:
    return load("register", server, connections=16, count=server.lab.plan.scaled(count, SERVICES))


def dns_load(agent: Agent, record: str) -> Figures:
    """Returns `requests` and `rate`. UDP may lose up to 1 % of the questions, which don't count."""
    lab, seconds = agent.lab, agent.lab.plan.seconds
    names, file = [f"svc-{it}.service.consul" for it in range(SERVICES)], lab.directory / "names"
    for name in names:
        agent.dig(name)
    file.write_text("".join(f"{it} {record}\n" for it in names))
    flags = f"-s {agent.host} -p {DNS_PORT} -l {seconds} -c 8 -q 200 -t 2".split()
    generator = Process(lab, DNSPERF.path, *flags, "-d", str(file))
    pattern = r"sent: +(\d+).*lost: +(\d+).*NOERROR (\d+).*Run time \(s\): +([\d.]+)"
    found = re.search(pattern, generator.output(), re.DOTALL)
    if not found:
        raise generator.error("has had no answers")
    sent, lost, answered, elapsed = map(float, found.groups())
    if answered + lost != sent or lost > sent / 100:
        raise generator.error("has had errors")
    if lost:
        say(f"{lab.system.title} has lost {lost:.0f} of {sent:.0f} questions.")
    # After a loss, the elapsed time can include the wait for its timeout.
    return {"requests": answered, "rate": answered / (seconds if lost else elapsed)}
