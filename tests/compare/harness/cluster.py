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
from harness.plan import CATALOGS, CONSUL, ETCD, TRIBUNE, say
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


def start_production(lab: Lab, /, **settings: Json) -> tuple[list[Agent], Agent]:
    """Starts three secure servers, and a client agent with these settings at a follower."""
    start = start_secure_consul if lab.system == CONSUL else start_secure
    servers, client = start(lab, **settings)
    start_at_follower(client)
    return servers, client


def start_secure(lab: Lab, /, **settings: Json) -> tuple[list[Agent], Agent]:
    """Starts three servers with `-secure`, and a client agent with these settings."""
    autopilot = {"server_stabilization_time": "1s"}
    first = Agent(lab, next(HOSTS), "-server", "-secure", autopilot=autopilot)
    file = first.data / "management.token"
    until("there is a management token", lambda: read(file) or not first.is_running())
    first.log_in(read(file).strip())
    servers = [first, join_secure(first, "-server"), join_secure(first, "-server")]
    wait_for_voters(servers)
    return servers, join_secure(first, **settings)


def join_secure(first: Agent, /, *role: str, **settings: Json) -> Agent:
    token = command(first, "join-token", "create", *role).output().strip()
    settings |= {"retry_join": [first.host]}
    agent = Agent(first.lab, next(HOSTS), f"-join-token={token}", *role, **settings)
    agent.log_in(first.token)
    return agent


def start_secure_consul(lab: Lab, /, **settings: Json) -> tuple[list[Agent], Agent]:
    """Starts Consul with what `-secure` sets up: mutual TLS, a gossip key and access control."""
    run_tool(lab, "tls", "ca", "create")
    (lab.directory / "gossip.key").write_text(run_tool(lab, "keygen").strip())
    security = secure_consul(lab, "dc1")
    servers = start_servers(lab, 3, str(uuid.uuid4()), **security)
    # Consul prefers the server that it has joined, also after a restart.
    return servers, join(follower(servers), **security, **settings)


def secure_consul(lab: Lab, datacenter: str) -> dict[str, Json]:
    """Creates the certificate for a datacenter, and returns the settings of its agents."""
    run_tool(lab, "tls", "cert", "create", "-server", f"-dc={datacenter}")
    return {
        "encrypt": read(lab.directory / "gossip.key"),
        "ca_file": str(lab.directory / "consul-agent-ca.pem"),
        "cert_file": str(lab.directory / f"{datacenter}-server-consul-0.pem"),
        "key_file": str(lab.directory / f"{datacenter}-server-consul-0-key.pem"),
        "verify_incoming_rpc": True,
        "verify_outgoing": True,
        "verify_server_hostname": True,
        "datacenter": datacenter,
        "primary_datacenter": datacenter,
    }


def run_tool(lab: Lab, *arguments: str) -> str:
    return subprocess.check_output([lab.system.path, *arguments], cwd=lab.directory, text=True)


def add_datacenter(first: Agent, client: Agent) -> Agent:
    """Starts a secure server of `dc2`, where the management token works too."""
    lab, wan = first.lab, [first.host]
    if lab.system == CONSUL:
        server = start_server(lab, first.token, retry_join_wan=wan, **secure_consul(lab, "dc2"))
    else:
        flags = ["-server", "-secure", "-bootstrap-expect=1", "-datacenter=dc2"]
        settings: dict[str, Json] = {
            "cluster_key_file": str(first.data / "cluster.key"),
            "primary_datacenter": "dc1",
            "acl": {"tokens": {"replication": first.token}},
        }
        server = Agent(lab, next(HOSTS), *flags, retry_join_wan=wan, **settings)
        server.log_in(first.token)
    until("the client agent reaches dc2", lambda: client.get("/v1/kv/ready?dc=dc2"))
    return server


def start_at_follower(client: Agent) -> None:
    """An agent picks its server at random, and the leader would save it a hop."""
    for _ in range(20):
        if asks_follower(client):
            return
        client.stop()
        client.start()
        client.wait_for_write()
    if client.lab.system != TRIBUNE:
        raise MeasurementError("the client agent always asks the leader")
    say("Tribune's client agent has chosen the leader from its start.")


def keep_at_follower(client: Agent) -> None:
    """Tribune's client agent chooses its server by its load, which is part of what is measured."""
    if client.lab.system != TRIBUNE:
        start_at_follower(client)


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
    variables = command_variables(agent)
    return Process(agent.lab, agent.lab.system.path, *arguments, **variables)


def command_variables(agent: Agent) -> dict[str, str]:
    return {"CONSUL_HTTP_ADDR": agent.address, "CONSUL_HTTP_TOKEN": agent.token}
