"""What the servers of all systems can do."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import TypeVar

from harness.api import PORT
from harness.errors import MeasurementError, until
from harness.process import Lab, Process


class Server(Process, ABC):
    """A process with a loopback address and a data directory of its own."""

    protocol: str

    def __init__(self, lab: Lab, host: str, *arguments: str, **variables: str) -> None:
        self.lab, self.host, self.address = lab, host, f"{host}:{PORT}"
        self.data = lab.directory / host
        super().__init__(lab, lab.system.path, *arguments, **variables)

    @abstractmethod
    def leads(self) -> bool: ...

    @abstractmethod
    def write(self) -> bool:
        """Tries one write on a new connection, for at most a second."""

    def wait_for_write(self) -> None:
        until("a write succeeds", lambda: not self.is_running() or self.write())
        if not self.is_running():
            raise self.error("has ended")


S = TypeVar("S", bound=Server)


def leader(servers: Sequence[S]) -> S:
    for it in servers:
        if it.leads():
            return it
    raise MeasurementError("the cluster has no leader")


def follower(servers: Sequence[S]) -> S:
    leading = leader(servers)
    return next(it for it in servers if it is not leading)
