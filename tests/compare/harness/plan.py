"""What a run measures, and with which programs."""

import os
import shutil
import sys
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


@dataclass(frozen=True)
class Program:
    name: str
    title: str
    variable: str
    default: str

    @property
    def path(self) -> str:
        """The executable file, or an empty text if there is none."""
        found = shutil.which(os.environ.get(self.variable) or self.default)
        return str(Path(found).absolute()) if found else ""


TRIBUNE = Program("tribune", "Tribune", "TRIBUNE_BINARY", str(TARGET / "release/tribune"))
OLD = Program("old", "Earlier Tribune", "TRIBUNE_OLD_BINARY", "")
CONSUL = Program("consul", "Consul", "CONSUL_BINARY", "consul")
ETCD = Program("etcd", "etcd", "ETCD_BINARY", "etcd")
ZOOKEEPER = Program("zookeeper", "ZooKeeper", "ZOOKEEPER_BINARY", "zkServer.sh")
DNSPERF = Program("dnsperf", "dnsperf", "DNSPERF_BINARY", "dnsperf")

RELEASES = (TRIBUNE, OLD)
CATALOGS = (*RELEASES, CONSUL)
SYSTEMS = (*CATALOGS, ETCD, ZOOKEEPER)


@dataclass
class Plan:
    names: set[str]
    """The selection, each as SUITE or SUITE.ROW. A row can be a pattern with `*`."""
    systems: list[Program]
    rounds: int
    seconds: float
    scale: float
    failures: list[str] = field(default_factory=list)

    def has_suite(self, suite: str) -> bool:
        return any(it.partition(".")[0] == suite for it in self.names)

    def has_row(self, row: str) -> bool:
        return row.partition(".")[0] in self.names or any(fnmatchcase(row, it) for it in self.names)

    def check_rows(self, suite: str, known: list[str]) -> None:
        """Fails the run if it selects a row that the suite does not have."""
        for name in sorted(self.names):
            if name.startswith(f"{suite}.") and not any(fnmatchcase(it, name) for it in known):
                self.fail(f"{name} is none of these rows: {', '.join(known)}")

    def among(self, systems: tuple[Program, ...]) -> list[Program]:
        return [it for it in self.systems if it in systems]

    def scaled(self, size: int, least: int = 1) -> int:
        return max(round(size * self.scale), least)

    def fail(self, reason: str) -> None:
        """Lets the run continue, but end with the status 1."""
        say(f"FAILED: {reason}")
        self.failures.append(reason)


def say(progress: str) -> None:
    print(progress, file=sys.stderr, flush=True)
