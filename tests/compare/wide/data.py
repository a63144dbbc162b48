"""What each system contains: 1,000 nodes, 3,000 instances, 20,000 keys and 500 tokens."""

import base64
import json
import random
import uuid
from collections.abc import Iterable
from pathlib import Path

from harness.agent import Agent
from harness.api import Json

VALUE = base64.b64encode(b"v" * 200).decode()
LARGE = random.Random(0).randbytes(250_000).hex()
READER = """
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
query_prefix "" { policy = "read" }
key_prefix "keys/1/" { policy = "read" }"""
TOKEN: dict[str, Json] = {"Policies": [{"Name": "reader"}]}
FLAG = {
    "state": "ENABLED",
    "variants": {"on": True, "off": False},
    "defaultVariant": "off",
    "targeting": {"if": [{"ends_with": [{"var": "email"}, "@example.com"]}, "on", "off"]},
}
SERVICE_TEMPLATE = '{{ range service "%s" }}server {{ .Address }}:{{ .Port }}\n{{ end }}'
TEMPLATES = {
    "key": '{{ key "a" }}\n',
    "tree": '{{ range tree "keys" }}{{ .Key }} = {{ .Value }}\n{{ end }}',
    "small": SERVICE_TEMPLATE % "small0",
    "large": SERVICE_TEMPLATE % "large",
}


def sets(keys: Iterable[str], value: str = VALUE) -> list[Json]:
    return [{"KV": {"Verb": "set", "Key": it, "Value": value}} for it in keys]


def folders(prefix: str, count: int) -> list[str]:
    """Keys, of which each 100 share a folder."""
    return [f"{prefix}/{it // 100}/{it}" for it in range(count)]


def node(number: int) -> list[Json]:
    """A node with instances of `large`, and of two of the 400 services that have five."""
    name, address = f"x{number}", f"192.0.{number // 250}.{number % 250 + 1}"
    operations: list[Json] = [{"Node": {"Verb": "set", "Node": {"Node": name, "Address": address}}}]
    for it in ("large", f"small{number // 5}", f"other{number % 200}"):
        check = {"Node": name, "CheckID": it, "Name": it, "ServiceID": it, "Status": "passing"}
        service = instance(number, it)
        operations.append({"Service": {"Verb": "set", "Node": name, "Service": service}})
        operations.append({"Check": {"Verb": "set", "Check": check}})
    return operations


def instance(number: int, service: str) -> dict[str, Json]:
    labels: dict[str, Json] = {"Tags": [f"t{number % 10}"], "Meta": {"v": str(number % 3)}}
    return {"ID": service, "Service": service, "Port": 80, **labels}


def fill_datacenter(agent: Agent) -> None:
    """Writes what both datacenters have."""
    agent.transact(map(node, range(1000)))
    agent.transact(sets([it]) for it in ("a", *folders("keys", 20_000)))


def fill(client: Agent) -> None:
    fill_datacenter(client)
    client.put("/v1/kv/large", LARGE)
    keys = ["env/10/changed", "env/1000/changed"]
    keys += [f"env/{count}/key{it}" for count in (10, 1000) for it in range(1, count)]
    client.transact(sets([it]) for it in keys)
    flag = base64.b64encode(json.dumps(FLAG).encode()).decode()
    client.transact(sets([f"flags/flag{it}"], flag) for it in range(100))
    failed = {"Name": "failed", "Status": "critical"}
    client.put("/v1/catalog/register", {"Node": "z", "Address": "10.0.0.1", "Check": failed})
    own: Json = {"Name": "own", "Check": {"TTL": "1h", "Status": "passing"}}
    client.put("/v1/agent/service/register", own)
    for it in ("small7", "large"):
        client.connection.call("POST", "/v1/query", {"Name": it, "Service": {"Service": it}})


def create_tokens(client: Agent) -> str:
    """Returns one of the tokens, which may read the catalog and 100 keys."""
    secret = str(uuid.uuid4())
    create_reader(client, secret)
    client.put_all("/v1/acl/token", [TOKEN] * 499)
    return secret


def create_reader(agent: Agent, secret: str) -> None:
    agent.put("/v1/acl/policy", {"Name": "reader", "Rules": READER})
    agent.put("/v1/acl/token", TOKEN | {"SecretID": secret})


def write_files(directory: Path) -> None:
    """Writes the inputs of commands."""
    for count in (5, 500):
        keys = [{"key": f"imported/{it}", "value": VALUE} for it in range(count)]
        (directory / f"{count}.json").write_text(json.dumps(keys))
    for count in (10, 1000):
        folder = directory / f"files{count}"
        folder.mkdir()
        for number in range(count):
            (folder / str(number)).write_text(VALUE)
    for name, text in TEMPLATES.items():
        (directory / f"{name}.in").write_text(text)
