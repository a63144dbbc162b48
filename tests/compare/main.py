"""Measures Tribune and its peers, and prints the tables of docs/performance.md."""

import argparse
import os
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from typing import NamedTuple, NoReturn

from harness.load import build_generator
from harness.plan import DNSPERF, ETCD, OLD, SYSTEMS, TRIBUNE, ZOOKEEPER, Plan, Program, say
from suites import (
    client,
    fleet,
    growth,
    production,
    saved_cache,
    secure,
    side_by_side,
    storm,
    wide,
    writers,
)


class Section(NamedTuple):
    title: str
    suites: list[str]
    run: Callable[[Plan], None]
    needs_loadgen: bool = False


SECTIONS = {
    "production": Section("The production set-up", ["production"], production.run),
    "wide": Section("Many operations", ["wide"], wide.run, needs_loadgen=True),
    "side-by-side": Section(
        "Side by side",
        [*side_by_side.RATE_SUITES, *side_by_side.OTHER_SUITES],
        side_by_side.run,
        needs_loadgen=True,
    ),
    "client": Section("Through a client agent", ["client"], client.run, needs_loadgen=True),
    "secure": Section("A secure cluster", ["secure"], secure.run),
    "saved-cache": Section("Saving the cache", ["saved-cache", "large-cache"], saved_cache.run),
    "fleet": Section("A fleet", ["fleet"], fleet.run),
    "writers": Section("Writers beside watchers", ["writers"], writers.run, needs_loadgen=True),
    "growth": Section("Growth", list(growth.SUITES), growth.run),
    "storm": Section("A storm", ["storm"], storm.run),
}


def parse_arguments() -> argparse.Namespace:
    groups = (
        name if it.suites == [name] else f"{name} ({', '.join(it.suites)})"
        for name, it in SECTIONS.items()
    )
    variables = ", ".join(it.variable for it in (*SYSTEMS, DNSPERF))
    parser = argparse.ArgumentParser(
        "tests/compare/run", description=__doc__, epilog=f"These name the programs: {variables}."
    )
    add = parser.add_argument
    names = f"{', '.join(groups)} (default: all). In a row, * stands for any text"
    add("names", nargs="*", metavar="SUITE[.ROW]", help=names)
    add("--systems", default="", help="some of " + ",".join(it.name for it in SYSTEMS))
    add("--rounds", type=int, default=3, help="rounds for each median (default: 3)")
    add("--seconds", type=float, default=2, help="the time for each rate (default: 2)")
    add("--scale", type=float, default=1, help="a factor for all sizes, such as 0.02 for a trial")
    add("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    if min(arguments.rounds, arguments.seconds, arguments.scale) <= 0:
        parser.error("--rounds, --seconds and --scale must be above 0")
    return arguments


def select_names(names: list[str]) -> set[str]:
    selected = set()
    for name in names or SECTIONS:
        if name in SECTIONS:
            selected.update(SECTIONS[name].suites)
        elif any(name.partition(".")[0] in it.suites for it in SECTIONS.values()):
            selected.add(name)
        else:
            sys.exit(f"There is no suite {name}. --help lists the suites.")
    return selected


def select_systems(text: str) -> list[Program]:
    """The named systems, or else all that are there. A program that was asked for must exist."""
    names = set(text.split(",")) if text else set()
    if unknown := names - {it.name for it in SYSTEMS}:
        sys.exit(f"There is no system {unknown.pop()}. --help lists the systems.")
    systems = [it for it in SYSTEMS if it.name in names or not names]
    for it in (*systems, DNSPERF):
        if not it.path and (it == TRIBUNE or it.name in names or os.environ.get(it.variable)):
            sys.exit(f"{it.title} was not found. Set {it.variable} to its executable file.")
    return [it for it in systems if it.path]


def name_programs(plan: Plan) -> None:
    for it in (*SYSTEMS, DNSPERF):
        if not it.path and it != OLD:
            say(f"Left out: {it.title}. Put {it.default} on the PATH, or set {it.variable}.")
        elif it in (*plan.systems, DNSPERF):
            say(f"{it.title}: {it.path}")
        elif it.path:
            say(f"Left out: {it.title}, which --systems does not name.")


def isolate() -> NoReturn:
    """Runs this program again in a network namespace that has only loopback."""
    user = ["--map-root-user"] if os.getuid() else []
    again = [sys.executable, "-B", sys.argv[0], "--isolated", *sys.argv[1:]]
    os.execvp("unshare", ["unshare", "--net", *user, *again])


def measure(plan: Plan, sections: list[Section]) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    for it in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(it, lambda *_: sys.exit("Stopped."))
    if plan.scale != 1:
        print(f"This is a trial with {plan.scale} times the usual sizes.\n")
    for section in sections:
        start = time.monotonic()
        print(f"## {section.title}\n", flush=True)
        section.run(plan)
        say(f"{section.title} took {time.monotonic() - start:.0f} s.")


def main() -> None:
    arguments = parse_arguments()
    names, systems = select_names(arguments.names), select_systems(arguments.systems)
    plan = Plan(names, systems, arguments.rounds, arguments.seconds, arguments.scale)
    sections = [it for it in SECTIONS.values() if any(map(plan.has_suite, it.suites))]
    if not arguments.isolated:
        name_programs(plan)
        if any(it.needs_loadgen for it in sections):
            peers = plan.among((ETCD, ZOOKEEPER)) if SECTIONS["side-by-side"] in sections else []
            build_generator(bool(peers))
        isolate()
    measure(plan, sections)
    if plan.failures:
        sys.exit("\n  ".join(["Failures:", *(it.splitlines()[0] for it in plan.failures)]))


if __name__ == "__main__":
    main()
