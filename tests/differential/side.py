"""Executes the steps of one sequence on the agents of one program."""

import json
import re
import threading
import time

from . import dns
from .cluster import Cluster, secret
from .step import Answer, Json, Step

UNKNOWN_ID = "00000000-0000-4000-8000-000000000000"


class Side:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.ids: dict[str, str] = {}
        # For each watched path: its content when the blocking query began, and its thread.
        self.watches: dict[str, tuple[Json, threading.Thread]] = {}

    def execute(self, step: Step) -> Answer:
        """Returns the answer, with labels instead of ids."""
        match step.verb:
            case "GET" | "PUT" | "POST" | "DELETE":
                return self.request(step)
            case "DNS":
                return dns.ask(self.cluster.agents[step.agent].ports["dns"], *step.target.split())
            case "WATCH":
                self.watch(step)
            case "WOKEN":
                return Answer(200, {"HasMissedChange": self.has_missed_change(step)})
            case "START":
                self.cluster.add_client(step.target)
            case "KILL":
                self.cluster.agents[step.target].kill()
        return Answer(200)

    def request(self, step: Step) -> Answer:
        body = (
            ""
            if step.body is None
            else step.body
            if isinstance(step.body, str)
            else json.dumps(step.body)
        )
        token = secret(step.token) if step.token else self.cluster.token
        agent = self.cluster.agents[step.agent]
        answer = agent.call(step.verb, self.expand(step.target), self.expand(body).encode(), token)[
            0
        ]
        if step.label and answer.status == 200:
            self.ids[step.label] = answer.body["ID"]
        text = json.dumps(answer.body)
        for label, value in self.ids.items():
            text = text.replace(value, label)
        return Answer(answer.status, json.loads(text))

    def expand(self, text: str) -> str:
        text = re.sub(r'"?@index ([^@]+)@"?', lambda it: str(self.modify_index(it[1])), text)
        return re.sub(r"@(\w+)@", lambda it: self.ids.get(it[1], UNKNOWN_ID), text)

    def modify_index(self, path: str) -> int:
        """After `#`, the path may name an id in `Services`, or a `CheckID`."""
        path, _, name = path.partition("#")
        found = self.cluster.manage("GET", path)
        if isinstance(found, dict):
            rows = (
                [it for key, it in found["Services"].items() if key.lower() == name]
                if name
                else [found["Node"]]
            )
        else:
            rows = [it for it in found or [] if it.get("CheckID", "").lower() == name]
        return int(rows[0]["ModifyIndex"]) if rows else 0

    def watch(self, step: Step) -> None:
        agent = self.cluster.agents[step.agent]
        before, index = agent.call("GET", step.target)
        path = f"{step.target}{'&' if '?' in step.target else '?'}index={index}&wait=1m"
        query = threading.Thread(target=agent.call, args=("GET", path), daemon=True)
        query.start()
        self.watches[step.target] = (before.body, query)
        time.sleep(0.1)

    def has_missed_change(self, step: Step) -> bool:
        before, query = self.watches.pop(step.target)
        if self.cluster.agents[step.agent].call("GET", step.target)[0].body == before:
            return False
        query.join(3)
        return query.is_alive()
