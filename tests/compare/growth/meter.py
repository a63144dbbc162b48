"""Measures what an operation costs the agents."""

import statistics
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import NamedTuple

from harness.agent import Agent
from harness.data import writing
from harness.errors import MeasurementError
from harness.plan import Plan, Program
from harness.process import Lab, Process, cpu_ms
from harness.watchers import Watchers

FLAT = 2
"""The bound for the ratio of a row whose job does not grow with N."""
LINEAR = 25
"""The same for a job that grows with N."""
NEVER = 0
"""The bound for a count that must be 0 at both sizes."""
DIAGNOSIS_SECONDS = 5
"""The interval of the diagnosis of an agent."""

Operation = Callable[[], object]


class Row(NamedTuple):
    name: str
    bound: int
    measure: Callable[[], float]
    unit: str = "ms"


Rows = Iterator[Row]


class Meter(Lab):
    def __init__(self, plan: Plan, system: Program) -> None:
        super().__init__(plan, system)
        self.watchers = self.enter_context(closing(Watchers()))

    def settle(self) -> None:
        """Serves the watchers until all processes are idle."""
        quiet, end = 0, time.monotonic() + 120
        while quiet < 3:
            if end < time.monotonic():
                raise MeasurementError("the agents do not become idle")
            is_busy = self.watchers.serve(0.004) or any(it.is_busy() for it in self.running())
            quiet = 0 if is_busy else quiet + 1

    def once(self, operation: Operation, times: int = 1, of: Process | None = None) -> float:
        """The mean processor time of an operation, in one process or in all."""
        processes = [of] if of else self.running()
        self.settle()
        before = cpu_ms(processes)
        for _ in range(times):
            operation()
        self.settle()
        return (cpu_ms(processes) - before) / times

    def cost(self, operation: Operation, times: int, of: Process | None = None) -> float:
        """The median of several rounds of `once`."""
        return statistics.median(self.once(operation, times, of) for _ in range(self.plan.rounds))

    def watched(
        self,
        agent: Agent,
        paths: list[str],
        change: Operation,
        times: int = 10,
        tokens: Iterable[str] = (),
        of: Process | None = None,
    ) -> float:
        """The cost of a change beside watchers. Each change waits for their answers."""
        try:
            self.watchers.add(agent, paths, tokens)
            return self.cost(steps(change, self.settle), times, of)
        finally:
            self.watchers.clear()

    def idle_second(self, of: Process) -> float:
        """Each round includes one diagnosis. The log prepares its next segment before the first."""
        time.sleep(DIAGNOSIS_SECONDS)
        return self.cost(lambda: time.sleep(1), DIAGNOSIS_SECONDS, of)

    def pause(self, server: Agent, operation: Operation) -> float:
        """The time of Raft's thread from an operation to the end of the next write."""
        times = []
        for _ in range(self.plan.rounds):
            self.settle()
            before = server.core_ms()
            operation()
            writing(server)()
            times.append(server.core_ms() - before)
        # The clock of a running thread advances in ticks, so less than 5 ms means nothing.
        return max(statistics.median(times), 5)

    def restart(self, agent: Agent) -> float:
        agent.stop()
        agent.start()
        agent.wait_for_write()
        self.settle()
        return agent.cpu_ms()


class Suite(NamedTuple):
    rows: Callable[[Meter, int], Rows]
    """Prepares the size N. Each row is measured before the code after its `yield` runs."""
    size: int
    unit: str
    least: int = 1
    """The smallest size that works."""


def steps(*operations: Operation) -> Operation:
    return lambda: [it() for it in operations]


def getting(agent: Agent, path: str, token: str = "") -> Operation:
    return lambda: agent.get(path, token)
