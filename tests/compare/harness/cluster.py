"""Starts durable clusters, and waits until they take writes."""

import json
import subprocess
import time
import uuid
from collections.abc import Sequence

from harness.agent import Agent
from harness.api import Json
from harness.errors import MeasurementError, until
from harness.peers import Etcd, ZooKeeper
from harness.plan import CATALOGS, ETCD
from harness.process import HOSTS, Lab, Process, read
from harness.server import Server, follower


def start_any(lab: Lab, count: int) -> Sequence[Server]:
    """Starts servers of any system."""
    if lab.system in CATALOGS:
        return start_servers(lab, count)
    hosts = [next(HOSTS) for _ in range(count)]
    servers = [(Etcd if lab.system == ETCD else ZooKeeper)(lab, it, hosts) for it in hosts]
    for it in servers:
        it.wait_for_write()
    return servers


def start_servers(lab: Lab, count: int, token: str = "", /, **settings: Json) -> list[Agent]:
    """Starts servers of Tribune or Consul. A management token turns on access control."""
    hosts = [next(HOSTS) for _ in range(count)]
    settings |= {"server": True, "bootstrap_expect": count, "retry_interval": "1s"}
    settings |= access_control(token)
    servers = [Agent(lab, it, retry_join=sorted({*hosts} - {it}), **settings) for it in hosts]
    for it in servers:
        it.log_in(token)
    wait_for_voters(servers)
    return servers


def start_server(lab: Lab, token: str = "", /, **settings: Json) -> Agent:
    return start_servers(lab, 1, token, **settings)[0]


def join(first: Agent, /, **settings: Json) -> Agent:
    settings |= access_control(first.token)
    agent = Agent(first.lab, next(HOSTS), retry_join=[first.host], **settings)
    agent.log_in(first.token)
    return agent


def access_control(token: str) -> dict[str, Json]:
    tokens = {"master": token, "agent": token}
    return {"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}} if token else {}


def start_secure(lab: Lab) -> tuple[list[Agent], Agent]:
    """Starts three servers with `-secure`, and a client agent."""
    autopilot = {"server_stabilization_time": "1s"}
    first = Agent(lab, next(HOSTS), "-server", "-secure", autopilot=autopilot)
    file = first.data / "management.token"
    until("there is a management token", lambda: read(file) or not first.is_running())
    first.log_in(read(file).strip())
    servers = [first, join_secure(first, "-server"), join_secure(first, "-server")]
    wait_for_voters(servers)
    return servers, join_secure(first)


def join_secure(first: Agent, /, *role: str, **settings: Json) -> Agent:
    token = command(first, "join-token", "create", *role).output().strip()
    settings |= {"retry_join": [first.host]}
    agent = Agent(first.lab, next(HOSTS), f"-join-token={token}", *role, **settings)
    agent.log_in(first.token)
    return agent


def start_secure_consul(lab: Lab) -> tuple[list[Agent], Agent]:
    """Starts Consul with what `-secure` sets up: mutual TLS, a gossip key and access control."""

    def consul(*arguments: str) -> str:
        return subprocess.check_output([lab.system.path, *arguments], cwd=lab.directory, text=True)

    consul("tls", "ca", "create")
    consul("tls", "cert", "create", "-server")
    settings: dict[str, Json] = {
        "encrypt": consul("keygen").strip(),
        "ca_file": str(lab.directory / "consul-agent-ca.pem"),
        "cert_file": str(lab.directory / "dc1-server-consul-0.pem"),
        "key_file": str(lab.directory / "dc1-server-consul-0-key.pem"),
        "verify_incoming_rpc": True,
        "verify_outgoing": True,
        "verify_server_hostname": True,
        "primary_datacenter": "dc1",
    }
    servers = start_servers(lab, 3, str(uuid.uuid4()), **settings)
    # Consul prefers the server that it has joined, also after a restart.
    return servers, join(follower(servers), **settings)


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


def wait_for_voters(servers: list[Agent]) -> None:
    def voters() -> int:
        reply = servers[0].get("/v1/operator/raft/configuration")
        return sum(it["Voter"] for it in json.loads(reply.body)["Servers"])

    until("all servers vote", lambda: voters() == len(servers))


def command(agent: Agent, *arguments: str) -> Process:
    """Starts a command of the agent's own binary, which asks that agent."""
    variables = {"CONSUL_HTTP_ADDR": agent.address, "CONSUL_HTTP_TOKEN": agent.token}
    return Process(agent.lab, agent.lab.system.path, *arguments, **variables)
