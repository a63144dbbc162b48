"""Loops of blocking queries, all served by one thread."""

import select
from collections.abc import Iterable
from dataclasses import dataclass

from harness.agent import Agent
from harness.api import Connection, Reply


@dataclass
class Watcher:
    connection: Connection
    path: str
    last: Reply

    def block(self) -> None:
        separator, index = "&" if "?" in self.path else "?", self.last.headers["X-Consul-Index"]
        self.connection.send("GET", f"{self.path}{separator}index={index}&wait=9m")


class Watchers:
    def __init__(self) -> None:
        self.by_socket: dict[int, Watcher] = {}
        self.poll = select.epoll()
        self.answers = 0

    def add(self, agent: Agent, paths: Iterable[str], tokens: Iterable[str] = ()) -> list[Watcher]:
        """Starts a watcher for each path, with the next token or else with that of the agent."""
        first: dict[str, Reply] = {}
        added, tokens = [], iter(tokens)
        for path in paths:
            token = next(tokens, agent.token)
            if path not in first:
                first[path] = agent.get(path, token)
            watcher = Watcher(Connection(agent.host, token), path, first[path])
            watcher.block()
            socket = watcher.connection.http.sock.fileno()
            self.by_socket[socket] = watcher
            self.poll.register(socket, select.EPOLLIN)
            added.append(watcher)
        return added

    def serve(self, seconds: float) -> bool:
        """Waits at most this long for answers, and asks again. Returns whether there were any."""
        events = self.poll.poll(seconds)
        for socket, _ in events:
            watcher = self.by_socket[socket]
            watcher.last = watcher.connection.receive()
            watcher.block()
        self.answers += len(events)
        return bool(events)

    def clear(self) -> None:
        while self.by_socket:
            self.by_socket.popitem()[1].connection.close()

    def close(self) -> None:
        self.clear()
        self.poll.close()
