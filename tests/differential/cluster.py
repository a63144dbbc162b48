"""A server and a client agent of one program, with a second datacenter or with access control."""

import json
import time
import uuid
from pathlib import Path

from .agent import Agent, wait_until
from .step import Json

MANAGEMENT = "management"

# The rules of each limited token.
POLICIES = {
    "reader": """
        node_prefix "" { policy = "read" }
        service_prefix "" { policy = "read" }
        key_prefix "" { policy = "read" }
        session_prefix "" { policy = "read" }
        query_prefix "" { policy = "read" }""",
    "web": """
        node_prefix "" { policy = "read" }
        service "web" { policy = "write" }
        key_prefix "a" { policy = "write" }
        session "n1" { policy = "write" }
        query "qa" { policy = "write" }""",
    "n1": """
        node "n1" { policy = "write" }
        node "client" { policy = "write" }
        service_prefix "" { policy = "read" }
        service "db" { policy = "write" }
        key "b" { policy = "write" }
        session_prefix "" { policy = "write" }""",
}


# The names that a limited token may not read, as patterns for each kind of row.
HIDDEN = {
    "web": {"KV": "b", "Service": "db"},
    "n1": {"KV": "a.*", "Node": "n2|n3"},
}


def secret(token: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_URL, token))


class Cluster:
    def __init__(self, binary: str, folder: Path, has_tokens: bool) -> None:
        self.binary = binary
        self.folder = folder
        self.has_tokens = has_tokens
        self.agents: dict[str, Agent] = {}
        self.token = secret(MANAGEMENT) if has_tokens else ""

    def start(self) -> None:
        self.folder.mkdir()
        server = self.add("server", {"server": True})
        if self.has_tokens:
            self.create_tokens()
        else:
            self.add(
                "server2",
                {
                    "server": True,
                    "datacenter": "dc2",
                    "retry_join_wan": [server.address("serf_wan")],
                },
            )
            wait_until(
                "dc2 answers",
                lambda: server.call("GET", "/v1/catalog/nodes?dc=dc2")[0].status == 200,
            )
        self.add_client("client")

    def add(self, name: str, settings: dict[str, Json]) -> Agent:
        common: dict[str, Json] = {
            "translate_wan_addrs": True,
            "session_ttl_min": "1s",
            "check_update_interval": "0s",
        }
        if self.has_tokens:
            tokens = {"master": self.token, "agent": self.token}
            common["primary_datacenter"] = "dc1"
            common["acl"] = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        agent = self.agents[name] = Agent(self.binary, self.folder, name, common | settings)
        agent.wait_until_registered(self.token)
        return agent

    def add_client(self, name: str) -> None:
        self.add(name, {"retry_join": [self.agents["server"].address("serf_lan")]})

    def create_tokens(self) -> None:
        for name, rules in POLICIES.items():
            self.manage("PUT", "/v1/acl/policy", {"Name": name, "Rules": rules})
            self.manage(
                "PUT", "/v1/acl/token", {"SecretID": secret(name), "Policies": [{"Name": name}]}
            )

    def manage(self, method: str, path: str, body: Json = None) -> Json:
        """Sends a request that is no part of a sequence, and returns the content of its answer."""
        text = b"" if body is None else json.dumps(body).encode()
        agent = self.agents.get("client") or self.agents["server"]
        answer = agent.call(method, path, text, self.token)[0]
        if answer.status not in (200, 404):
            raise ConnectionError(f"{self.binary}: {method} {path}: {answer}")
        return answer.body

    def await_sync(self) -> None:
        """Gives the client agent half a second to write its services and checks to the catalog."""
        deadline = time.monotonic() + 0.5
        while not self.is_synced() and time.monotonic() < deadline:
            time.sleep(0.002)

    def is_synced(self) -> bool:
        def states(checks: list[Json]) -> set[tuple[str, str, str]]:
            own = [it for it in checks if it["CheckID"] != "serfHealth"]
            return {(it["CheckID"], it["Status"], it["Output"]) for it in own}

        local = states(list(self.manage("GET", "/v1/agent/checks").values()))
        if local != states(self.manage("GET", "/v1/health/node/client")):
            return False
        stored = self.manage("GET", "/v1/catalog/node/client")["Services"]
        return set(stored) == set(self.manage("GET", "/v1/agent/services"))

    def clear(self) -> None:
        """Removes all that a fast sequence has written."""
        for service in self.manage("GET", "/v1/agent/services"):
            self.manage("PUT", f"/v1/agent/service/deregister/{service}")
        self.manage("PUT", "/v1/agent/maintenance?enable=false")
        for check in self.manage("GET", "/v1/agent/checks"):
            self.manage("PUT", f"/v1/agent/check/deregister/{check}")
        for query in self.manage("GET", "/v1/query"):
            self.manage("DELETE", f"/v1/query/{query['ID']}")
        for session in self.manage("GET", "/v1/session/list"):
            self.manage("PUT", f"/v1/session/destroy/{session['ID']}")
        self.manage("DELETE", "/v1/kv/?recurse")
        for datacenter in ["dc1"] if self.has_tokens else ["dc1", "dc2"]:
            for node in self.manage("GET", f"/v1/catalog/nodes?dc={datacenter}"):
                if node["Node"] not in self.agents:
                    self.manage(
                        "PUT",
                        "/v1/catalog/deregister",
                        {"Datacenter": datacenter, "Node": node["Node"]},
                    )
        wait_until(
            "the services are gone",
            lambda: not self.manage("GET", "/v1/catalog/node/client")["Services"],
        )

    def stop(self) -> None:
        for agent in self.agents.values():
            agent.kill()
