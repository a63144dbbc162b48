"""Sequences in which no time has to pass. Each uses few names, so that they collide."""

import base64
import json
import random
from collections.abc import Callable
from dataclasses import replace
from urllib.parse import quote

from .cluster import POLICIES
from .step import Json, Step

NODE_IDS = [f"{it * 8}-0000-4000-8000-000000000000" for it in "abc"]
STATUSES = ["passing", "passing", "warning", "critical"]
KEYS = ["a", "a/1", "a/2", "b"]
FILTERS = [
    'Service.Meta.env == "{}"',
    'Service.Meta.env != "{}"',
    '"{}" in Service.Tags',
    '"{}" not in Service.Tags and Service.Port == 80',
    'Node.Meta.env == "{}" or Checks.Status == "warning"',
    'Service.Meta.env matches "^{}$"',
    "Service.Tags is empty",
]
WORDS = ["v1", "V1", "生产", "a&b"]

# The number of steps between two readings of the whole state.
READING_INTERVAL = 25


class Generator:
    def __init__(self, seed: int, has_tokens: bool) -> None:
        self.rng = random.Random(seed)
        self.has_tokens = has_tokens
        self.nodes = self.some(["n1", "n2", "N1", "n3"])
        self.services = self.some(["web", "db"])
        self.service_ids = self.some(["web", "db", "web-1", "Web-1"])
        # Not `serfHealth`: once a minute, Consul removes each node that has it and is no member.
        self.check_ids = self.some(["c1", "c2", "C1"])
        self.has_dc2 = not has_tokens and self.chance(0.3)
        self.sessions = ["none"]
        self.queries = ["none"]

    def sequence(self, length: int) -> list[Step]:
        kinds: list[Callable[[], Step]] = [
            self.deregister,
            self.agent_service,
            self.agent_check,
            self.agent_change,
        ]
        kinds += [self.session, self.key, self.transaction, self.query, self.filtered, self.lookup]
        kinds = [self.register, *self.some(kinds)]
        steps = []
        for number in range(1, length + 1):
            steps.append(self.with_token(self.rng.choice(kinds)()))
            if number % READING_INTERVAL == 0 or number == length:
                steps += self.state()
        return steps

    def state(self) -> list[Step]:
        paths = ["agent/services", "agent/checks", "session/list", "query", "kv/?recurse"]
        names = []
        for datacenter in ["dc1", "dc2"] if self.has_dc2 else ["dc1"]:
            own = ["catalog/nodes", "catalog/services", "health/state/any"]
            own += [f"health/service/{it}" for it in self.services]
            paths += [f"{it}?dc={datacenter}" for it in own]
            names += [
                f"{kind} {it}.service.{datacenter}.consul"
                for it in self.services
                for kind in ["A", "SRV"]
            ]
        reads = [Step("GET", f"/v1/{it}") for it in paths]
        if self.has_tokens:
            return reads + [self.with_token(it) for it in reads]
        return reads + [Step("DNS", it) for it in names]

    def with_token(self, step: Step) -> Step:
        if self.has_tokens and self.chance(0.5):
            return replace(step, token=self.rng.choice(list(POLICIES)))
        return step

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def some(self, items: list[Json]) -> list[Json]:
        return self.rng.sample(items, self.rng.randint(1, len(items)))

    def optional(self, **fields: Json) -> dict[str, Json]:
        return {name: it for name, it in fields.items() if self.chance(0.4)}

    def address(self) -> str:
        return self.rng.choice(["10.0.0.1", "10.0.0.2", "10.0.0.3", "2001:db8::1"])

    def datacenter(self) -> str:
        return "dc2" if self.has_dc2 and self.chance(0.6) else "dc1"

    def service_fields(self) -> dict[str, Json]:
        tagged = {
            "wan": {"Address": "198.51.100.9", "Port": 8000},
            "lan_ipv4": {"Address": f"10.9.0.{self.rng.randint(1, 2)}", "Port": 80},
        }
        return self.optional(
            Tags=self.some(WORDS),
            Address=self.address(),
            Port=self.rng.choice([80, 81]),
            Meta={"env": self.rng.choice(WORDS)},
            Weights={"Passing": 5, "Warning": 2},
            TaggedAddresses=dict(self.some(list(tagged.items()))),
            EnableTagOverride=True,
        )

    def service_row(self) -> dict[str, Json]:
        named = {"Service": self.rng.choice(self.services)} | self.optional(
            ID=self.rng.choice(self.service_ids)
        )
        return named | self.service_fields()

    def check_row(self) -> dict[str, Json]:
        named = {"Name": self.rng.choice(self.check_ids), "Status": self.rng.choice(STATUSES)}
        ids = self.optional(
            CheckID=self.rng.choice(self.check_ids), ServiceID=self.rng.choice(self.service_ids)
        )
        return named | ids | self.optional(Output="text")

    def register(self) -> Step:
        body = {
            "Datacenter": self.datacenter(),
            "Node": self.rng.choice(self.nodes),
            "Address": self.address(),
        }
        extras = self.optional(
            ID=self.rng.choice(NODE_IDS),
            NodeMeta={"env": self.rng.choice(WORDS)},
            TaggedAddresses={"wan": "203.0.113.5"},
            SkipNodeUpdate=True,
            Check=self.check_row(),
        )
        service = {"Service": self.service_row()} if self.chance(0.7) else {}
        return Step("PUT", "/v1/catalog/register", body | extras | service)

    def deregister(self) -> Step:
        ids = self.optional(
            ServiceID=self.rng.choice(self.service_ids), CheckID=self.rng.choice(self.check_ids)
        )
        body = {"Datacenter": self.datacenter(), "Node": self.rng.choice(self.nodes)}
        return Step("PUT", "/v1/catalog/deregister", body | ids)

    # Consul disagrees with itself on ids at an agent that differ only in case.
    def agent_service_id(self) -> str:
        return str(self.rng.choice(self.service_ids)).lower()

    def agent_check_id(self) -> str:
        return self.rng.choice(["c1", "c2", f"service:{self.agent_service_id()}"])

    def ttl_check(self) -> dict[str, Json]:
        return {"TTL": "1h"} | self.optional(Status=self.rng.choice(STATUSES), Notes="note")

    def agent_service(self) -> Step:
        body = {"Name": self.rng.choice(self.services)} | self.service_fields()
        named_check = self.ttl_check() | {"CheckID": "c1"}
        body |= self.optional(
            ID=self.agent_service_id(), Check=self.ttl_check(), Checks=[named_check]
        )
        query = "?replace-existing-checks=true" if self.chance(0.3) else ""
        return Step("PUT", f"/v1/agent/service/register{query}", body)

    def agent_check(self) -> Step:
        body = (
            {"Name": self.agent_check_id()}
            | self.ttl_check()
            | self.optional(ServiceID=self.agent_service_id())
        )
        return Step("PUT", "/v1/agent/check/register", body)

    def agent_change(self) -> Step:
        enable = self.rng.choice(["true", "false", "false"])
        paths = [
            f"service/deregister/{self.agent_service_id()}",
            f"check/deregister/{self.agent_check_id()}",
            f"service/maintenance/{self.agent_service_id()}?enable={enable}",
            f"maintenance?enable={enable}&reason=disk",
        ]
        paths += [
            f"check/{it}/{self.agent_check_id()}?note={it}" for it in ["pass", "warn", "fail"]
        ]
        return Step("PUT", f"/v1/agent/{self.rng.choice(paths)}")

    def session_id(self) -> str:
        return f"@{self.rng.choice(self.sessions[-3:])}@"

    def session(self) -> Step:
        if self.chance(0.4):
            return Step(
                "PUT", f"/v1/session/{self.rng.choice(['destroy', 'renew'])}/{self.session_id()}"
            )
        self.sessions.append(f"s{len(self.sessions)}")
        checks = self.rng.choice([[], [], [self.rng.choice(self.check_ids)]])
        body = {
            "LockDelay": "0s",
            "Node": self.rng.choice([*self.nodes, "client"]),
            "NodeChecks": checks,
        }
        body |= self.optional(Behavior="delete", TTL="1h", Name="name")
        return Step("PUT", "/v1/session/create", body, label=self.sessions[-1])

    def key(self) -> Step:
        path = f"/v1/kv/{self.rng.choice(KEYS)}"
        cas = self.rng.choice(["cas=0", "cas=1", f"cas=@index {path}@"])
        if self.chance(0.25):
            return Step("DELETE", f"{path}?{self.rng.choice(['', 'recurse', cas])}")
        locks = [
            f"acquire={self.session_id()}",
            f"acquire={self.session_id()}",
            f"release={self.session_id()}",
        ]
        return Step(
            "PUT",
            f"{path}?{self.rng.choice(['', 'flags=7', cas, *locks])}",
            self.rng.choice(["x", "y"]),
        )

    def transaction(self) -> Step:
        kinds = [
            self.key_operation,
            self.node_operation,
            self.service_operation,
            self.check_operation,
        ]
        return Step(
            "PUT",
            "/v1/txn",
            [self.rng.choice(kinds)() for _ in range(self.rng.choice([1, 1, 2, 3]))],
        )

    def key_operation(self) -> dict[str, Json]:
        verbs = ["set", "cas", "lock", "unlock", "get", "get-tree", "check-index", "check-session"]
        verbs += ["check-not-exists", "delete", "delete-tree", "delete-cas"]
        key = self.rng.choice(KEYS)
        fields = {
            "Verb": self.rng.choice(verbs),
            "Key": key,
            "Value": base64.b64encode(b"z").decode(),
        }
        return {"KV": fields | {"Session": self.session_id(), "Index": self.index(f"/v1/kv/{key}")}}

    def index(self, path: str) -> Json:
        return self.rng.choice([0, 1, f"@index {path}@", f"@index {path}@"])

    def row_verb(self) -> str:
        return self.rng.choice(["set", "set", "cas", "get", "delete", "delete-cas"])

    def node_operation(self) -> dict[str, Json]:
        node = self.rng.choice(self.nodes)
        row = {
            "Node": node,
            "Address": self.address(),
            "ModifyIndex": self.index(f"/v1/catalog/node/{node}"),
        }
        return {
            "Node": {
                "Verb": self.row_verb(),
                "Node": row | self.optional(ID=self.rng.choice(NODE_IDS)),
            }
        }

    def service_operation(self) -> dict[str, Json]:
        node, row = self.rng.choice(self.nodes), self.service_row()
        row["ModifyIndex"] = self.index(
            f"/v1/catalog/node/{node}#{(row.get('ID') or row['Service']).lower()}"
        )
        return {"Service": {"Verb": self.row_verb(), "Node": node, "Service": row}}

    def check_operation(self) -> dict[str, Json]:
        node, row = self.rng.choice(self.nodes), self.check_row()
        row["ModifyIndex"] = self.index(
            f"/v1/health/node/{node}#{(row.get('CheckID') or row['Name']).lower()}"
        )
        return {"Check": {"Verb": self.row_verb(), "Check": row | {"Node": node}}}

    def query(self) -> Step:
        name = self.rng.choice(["qa", "qb"])
        known = f"/v1/query/@{self.rng.choice(self.queries[-2:])}@"
        if self.chance(0.5):
            execute = Step("GET", f"/v1/query/{name}/execute?dc={self.datacenter()}")
            lookup = Step("DNS", f"{self.rng.choice(['A', 'SRV'])} {name}.query.consul")
            return self.rng.choice(
                [execute, execute if self.has_tokens else lookup, Step("DELETE", known)]
            )
        rules = {"Service": self.rng.choice(self.services)} | self.optional(
            OnlyPassing=True,
            Tags=[self.rng.choice(["v1", "!v1"])],
            IgnoreCheckIDs=["c2"],
            ServiceMeta={"env": self.rng.choice(WORDS)},
        )
        if self.has_dc2:
            rules["Failover"] = self.rng.choice([{"NearestN": 1}, {"Datacenters": ["dc2"]}])
        body = {"Name": name, "Service": rules} | self.optional(DNS={"TTL": "9s"})
        if self.chance(0.2):
            body["Session"] = self.session_id()
        if self.chance(0.3):
            return Step("PUT", known, body)
        self.queries.append(f"q{len(self.queries)}")
        return Step("POST", "/v1/query", body, label=self.queries[-1])

    def filtered(self) -> Step:
        # As an encoder of JSON writes it.
        word = json.dumps(self.rng.choice(WORDS)).strip('"').replace("&", r"\u0026")
        query = self.rng.choice(
            [f"filter={quote(self.rng.choice(FILTERS).format(word))}", "passing", "tag=v1"]
        )
        return Step(
            "GET",
            f"/v1/health/service/{self.rng.choice(self.services)}?{query}&dc={self.datacenter()}",
        )

    def lookup(self) -> Step:
        node, service, datacenter = (
            self.rng.choice(self.nodes),
            self.rng.choice(self.services),
            self.datacenter(),
        )
        if self.has_tokens or self.chance(0.5):
            paths = [
                f"catalog/node/{node}",
                f"catalog/service/{service}",
                f"health/checks/{service}",
            ]
            paths += [f"health/node/{node}", f"session/node/{node}"]
            return Step(
                "GET", f"/v1/{self.rng.choice(paths)}{'' if datacenter == 'dc1' else '?dc=dc2'}"
            )
        names = [
            f"{node}.node",
            f"{service}.service",
            f"v1.{service}.service",
            f"_{service}._tcp.service",
        ]
        return Step(
            "DNS",
            f"{self.rng.choice(['A', 'AAAA', 'SRV'])} {self.rng.choice(names)}.{datacenter}.consul",
        )
