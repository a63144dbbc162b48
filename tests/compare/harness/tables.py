"""Markdown in the style of the book."""

import math
from collections.abc import Callable, Iterable

ABSENT = "\N{EN DASH}"

Style = Callable[[float], str]
Best = Callable[[list[float]], float]


def whole(value: float) -> str:
    """A whole number with at most three significant digits."""
    rounded = value if value < 100 else float(f"{value:.3g}")
    return f"{rounded:,.0f}"


def tenths(value: float) -> str:
    return f"{value:.1f}" if value < 100 else whole(value)


def hundredths(value: float) -> str:
    return f"{value:.2f}" if value < 10 else tenths(value)


def three_digits(value: float) -> str:
    return f"{value:.3f}" if value < 1 else hundredths(value)


def short(value: float) -> str:
    return f"{value:.1f}" if value < 9.95 else whole(value)


def cell(value: float | None, style: Style = whole, unit: str = "") -> str:
    if value is None:
        return ABSENT
    return "failed" if math.isnan(value) else f"{style(value)} {unit}".strip()


def ranked(values: list[float | None], best: Best, style: Style, unit: str = "") -> list[str]:
    """Cells, of which the best of several is bold."""
    known = [it for it in values if it is not None and not math.isnan(it)]
    winner = best(known) if len(known) > 1 else math.nan
    return [("**{}**" if it == winner else "{}").format(cell(it, style, unit)) for it in values]


def print_table(head: list[str], rows: Iterable[list[str]], labels: int = 1) -> None:
    """Prints the rows that have a figure. The first columns are labels."""
    body = [row for row in rows if any(it != ABSENT for it in row[labels:])]
    if body:
        rule = ["---"] * labels + ["---:"] * (len(head) - labels)
        for row in (head, rule, *body):
            print("|" + "".join(f" {it} |" if it else " |" for it in row))
        print(flush=True)
