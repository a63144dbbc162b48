"""Sends a sequence to both programs, and shrinks one on which they differ."""

import difflib
import json
import time
from dataclasses import dataclass

from . import exceptions
from .cluster import Cluster
from .side import Side
from .step import Answer, Step

# DNS answers from a cache, and the timers of two programs do not end at the same moment.
READ_ATTEMPTS = 25


@dataclass(frozen=True)
class Difference:
    """The steps up to the one with different answers."""

    steps: list[Step]
    answers: list[Answer]

    def __str__(self) -> str:
        texts = [
            json.dumps([it.status, it.body], indent=1, sort_keys=True).splitlines()
            for it in self.answers
        ]
        lines = difflib.unified_diff(texts[0], texts[1], "Consul", "Tribune", lineterm="")
        return "\n".join([*(it.to_line() for it in self.steps), *lines])


@dataclass(frozen=True)
class Result:
    difference: Difference | None
    # The steps that no exception has left out.
    sent: int


def compare(clusters: list[Cluster], steps: list[Step]) -> Result:
    """The first cluster is that of Consul."""
    sides, start, sent = [Side(it) for it in clusters], time.monotonic(), 0
    has_timers = any(it.verb == "WAIT" for it in steps)
    for position, step in enumerate(steps):
        if step.verb == "WAIT":
            time.sleep(max(start + int(step.target) - time.monotonic(), 0))
            continue
        if exceptions.leaves_out(step, clusters[0]):
            continue
        sent += 1
        may_lag = step.verb == "DNS" or (has_timers and step.is_read())
        for _ in range(READ_ATTEMPTS if may_lag else 1):
            consul, tribune = (exceptions.normalise(step, it.execute(step)) for it in sides)
            pair = exceptions.Pair(steps[:position], step, clusters[0], consul, tribune)
            answers = exceptions.reconcile(pair)
            if answers[0] == answers[1]:
                break
            time.sleep(0.02)
        else:
            return Result(Difference(steps[: position + 1], answers), sent)
        if step.target.startswith("/v1/agent/") and not step.is_read() and not has_timers:
            for cluster in clusters:
                cluster.await_sync()
    return Result(None, sent)


def compare_from_empty(clusters: list[Cluster], steps: list[Step]) -> Result:
    for cluster in clusters:
        cluster.clear()
    return compare(clusters, steps)


def shrink(clusters: list[Cluster], found: Difference) -> Difference:
    """Removes parts of a fast sequence, ever smaller ones, while a difference remains."""
    writes = [it for it in found.steps[:-1] if not it.is_read()]
    found = compare_from_empty(clusters, [*writes, found.steps[-1]]).difference or found
    length = len(found.steps) // 2
    while length > 0:
        start = 0
        while start < len(found.steps) - 1:
            end = min(start + length, len(found.steps) - 1)
            shorter = compare_from_empty(
                clusters, found.steps[:start] + found.steps[end:]
            ).difference
            if shorter:
                found = shorter
            else:
                start = end
        length //= 2
    return found
