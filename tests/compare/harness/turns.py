"""Lets the systems take turns, so that their ratios hold while the machine's speed drifts."""

import math
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import ExitStack

from harness.errors import FAILURES
from harness.plan import Plan, Program, say
from harness.process import Lab, cpu_ms

Figures = dict[str, float]
Measure = Callable[[], Figures]
Rows = dict[str, Measure]
Suite = Callable[[Lab], Rows]
"""Prepares one system, and returns the rows that apply to it."""


class Results:
    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.rounds: defaultdict[tuple[str, Program], list[Figures]] = defaultdict(list)
        self.failed: set[tuple[str, Program]] = set()

    def median(self, system: Program, row: str, figure: str) -> float | None:
        """None if the row was not measured, and NaN if its suite or any round has failed."""
        if self.plan.has_row(row) and self.failed & {
            (row, system),
            (row.partition(".")[0], system),
        }:
            return math.nan
        rounds = self.rounds[row, system]
        return statistics.median(it[figure] for it in rounds) if rounds else None

    def ratio(self, above: Program, below: Program, row: str, figure: str) -> float | None:
        """The median of the ratios within each round, or what `median` gives for a missing one."""
        for system in (above, below):
            value = self.median(system, row, figure)
            if value is None or math.isnan(value):
                return value
        pairs = zip(self.rounds[row, above], self.rounds[row, below], strict=True)
        return statistics.median(first[figure] / second[figure] for first, second in pairs)

    def update(self, other: "Results") -> None:
        self.rounds |= other.rounds
        self.failed |= other.failed

    def take(self, system: Program, row: str, measure: Measure) -> None:
        try:
            figures = measure()
        except FAILURES as error:
            self.fail(system, row, error)
        else:
            self.rounds[row, system].append(figures)
            text = " ".join(f"{name}={value:.6g}" for name, value in figures.items())
            say(f"{row:24} {system.name:10} {text}")

    def fail(self, system: Program, name: str, error: Exception) -> None:
        self.failed.add((name, system))
        self.plan.fail(f"{name} of {system.title}: {error}")


def take_turns(
    plan: Plan, suites: Mapping[str, Suite], systems: list[Program], calm: float = 0.1
) -> Results:
    """Before each turn, the servers must be calm for `calm` seconds."""
    results = Results(plan)
    for name in filter(plan.has_suite, suites):
        say(f"Preparing {name}")
        with ExitStack() as stack:
            labs = [stack.enter_context(Lab(plan, it)) for it in systems]
            rows = prepare(results, name, suites[name], labs)
            plan.check_rows(name, list(rows))
            for row in filter(plan.has_row, rows):
                for system, measure in rows[row] * plan.rounds:
                    if (row, system) not in results.failed:
                        wait_for_calm(labs, calm)
                        results.take(system, row, measure)
    return results


def prepare(
    results: Results, name: str, suite: Suite, labs: list[Lab]
) -> dict[str, list[tuple[Program, Measure]]]:
    rows = defaultdict(list)
    for lab in labs:
        try:
            for row, measure in suite(lab).items():
                rows[f"{name}.{row}"].append((lab.system, measure))
        except FAILURES as error:
            results.fail(lab.system, name, error)
            lab.close()
    return rows


def wait_for_calm(labs: list[Lab], seconds: float) -> None:
    """Gives the last turn up to five seconds to end its work, such as a snapshot."""
    for _ in range(round(5 / seconds)):
        processes = [it for lab in labs for it in lab.running()]
        before = cpu_ms(processes)
        time.sleep(seconds)
        if cpu_ms(processes) - before < 250 * seconds:
            return
    say("The servers use more than a quarter of a core between the turns.")


def afresh(outer: Lab, experiment: Callable[[Lab], Figures]) -> Measure:
    """A row that needs new servers in each round."""

    def measure() -> Figures:
        with Lab(outer.plan, outer.system) as lab:
            return experiment(lab)

    return measure
