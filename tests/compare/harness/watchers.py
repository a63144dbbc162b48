"""Loops of blocking queries."""

import select
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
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

    def serve(self) -> None:
        self.last = self.connection.receive()
        self.block()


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
            self.by_socket[socket].serve()
        self.answers += len(events)
        return bool(events)

    def serve_together(self) -> None:
        """Reads an answer for each watcher at the same time, as separate programs do.

        `serve` would stall the others during a long answer, and they would not share its rendering.
        """
        with ThreadPoolExecutor(len(self.by_socket)) as pool:
            self.answers += len(list(pool.map(Watcher.serve, self.by_socket.values())))

    def clear(self) -> None:
        while self.by_socket:
            self.by_socket.popitem()[1].connection.close()

    def close(self) -> None:
        self.clear()
        self.poll.close()
