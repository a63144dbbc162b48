"""Measures each row of `growth/` at N and 10 N, and checks the ratio against its bound."""

import itertools
import math
from dataclasses import dataclass, field

from growth import catalog, keys, local, lookups, tokens
from growth.meter import NEVER, Meter, Suite
from harness.errors import FAILURES
from harness.plan import OLD, RELEASES, TRIBUNE, Plan, Program, say
from harness.tables import ABSENT, cell, print_table, short, whole

SUITES = {
    it.rows.__name__: it
    for module in (catalog, lookups, local, tokens, keys)
    for it in module.SUITES
}


@dataclass
class Line:
    size: int
    bound: int
    unit: str
    values: dict[tuple[Program, int], float] = field(default_factory=dict)

    def pair(self, system: Program) -> list[float]:
        """The values at N and 10 N. One that has failed is NaN."""
        return [self.values.get((system, it), math.nan) for it in (self.size, 10 * self.size)]

    def ratio(self, system: Program) -> float:
        small, large = self.pair(system)
        return math.inf if small <= 0 else large / small

    def exceeds(self, system: Program) -> bool:
        return (sum(self.pair(system)) if self.bound == NEVER else self.ratio(system)) > self.bound

    def cells(self, system: Program) -> list[str]:
        if self.bound == NEVER:
            return [*(cell(it, whole, self.unit) for it in self.pair(system)), ABSENT]
        values = (cell(it, two_digits, self.unit) for it in self.pair(system))
        return [*values, cell(self.ratio(system), short)]


def two_digits(value: float) -> str:
    return f"{value:#.2g}" if value < 1 else short(value)


def measure(plan: Plan, name: str, suite: Suite) -> dict[str, Line]:
    size = plan.scaled(suite.size, suite.least)
    lines: dict[str, Line] = {}
    for system, n in itertools.product(plan.among(RELEASES), (size, 10 * size)):
        try:
            with Meter(plan, system) as lab:
                for row in suite.rows(lab, n):
                    label = f"{name}.{row.name}"
                    line = lines.setdefault(label, Line(size, row.bound, row.unit))
                    if plan.has_row(label):
                        line.values[system, n] = value = row.measure()
                        say(f"{label:34} {system.name:8} {n:>9,} {value:10.3f} {row.unit}")
        except FAILURES as error:
            plan.fail(f"{name} of {system.title} at {n:,}: {error}")
    plan.check_rows(name, list(lines))
    return {label: it for label, it in lines.items() if plan.has_row(label)}


def run(plan: Plan) -> None:
    systems, rows = plan.among(RELEASES), []
    for name in filter(plan.has_suite, SUITES):
        for label, line in measure(plan, name, SUITES[name]).items():
            size = f"{line.size:,} {SUITES[name].unit}"
            cells = (it for system in systems for it in line.cells(system))
            rows.append([f"`{label}`", size, *cells, str(line.bound)])
            if line.exceeds(TRIBUNE):
                plan.fail(f"{label} is above {line.bound}: {', '.join(line.cells(TRIBUNE))}")
    head = ["Row", "N"]
    for system in systems:
        head += [f"{OLD.title}, at N" if system == OLD else "At N", "At 10 N", "Ratio"]
    print_table([*head, "Bound"], rows, labels=2)
