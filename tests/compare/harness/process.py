"""Child processes, what they use, and their removal."""

import itertools
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path

from harness.errors import MeasurementError
from harness.plan import TARGET, Plan, Program

HOSTS = (f"127.9.{it // 250}.{it % 250 + 1}" for it in itertools.count())
INHERITED = ("PATH", "JAVA_HOME")


class Lab(ExitStack):
    """The processes and files of one system in one experiment, which end with the `with` block."""

    def __init__(self, plan: Plan, system: Program) -> None:
        super().__init__()
        self.plan, self.system = plan, system
        self.processes: list[Process] = []
        # The usual directory for temporary files may be in memory, where flushes cost nothing.
        TARGET.mkdir(exist_ok=True)
        directory = tempfile.TemporaryDirectory(prefix="compare-", dir=TARGET)
        self.directory = Path(self.enter_context(directory))

    def running(self) -> list["Process"]:
        return [it for it in self.processes if it.is_running()]


class Process:
    def __init__(self, lab: Lab, *command: str, **variables: str) -> None:
        self.command = command
        self.variables = {it: os.environ[it] for it in INHERITED if it in os.environ} | variables
        self.stdout = lab.directory / f"{len(lab.processes)}.stdout"
        self.stderr = self.stdout.with_suffix(".stderr")
        self.start()
        lab.processes.append(self)
        lab.callback(self.stop)

    def start(self) -> None:
        with self.stdout.open("w") as stdout, self.stderr.open("w") as stderr:
            self.child = subprocess.Popen(
                self.command, stdout=stdout, stderr=stderr, env=self.variables
            )

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.child.send_signal(how)
        self.wait()

    def is_running(self) -> bool:
        return self.child.poll() is None

    def wait(self, meanwhile: Callable[[], object] = lambda: None) -> None:
        end, pause = time.monotonic() + 600, 0.001
        while self.is_running():
            if end < time.monotonic():
                raise self.error("has not ended")
            meanwhile()
            time.sleep(pause)
            pause = min(1.2 * pause, 0.05)

    def output(self, statuses: tuple[int, ...] = (0,)) -> str:
        """Waits for the process, which must end with one of the statuses."""
        self.wait()
        if self.child.returncode not in statuses:
            raise self.error(f"has ended with the status {self.child.returncode}")
        return self.stdout.read_text()

    def error(self, what: str) -> MeasurementError:
        log = self.stdout.read_text()[-1000:] + self.stderr.read_text()[-1000:]
        return MeasurementError(f"{' '.join(self.command)} {what}\n{log}")

    def cpu_ms(self) -> float:
        """Reads the clock of `clock_getcpuclockid`, which includes threads that have ended."""
        return time.clock_gettime(~self.child.pid << 3 | 2) * 1e3

    def core_ms(self) -> float:
        """The processor time of the thread in which Tribune runs Raft."""
        for thread in self.threads():
            if read(thread / "comm") == "node\n":
                return int((thread / "schedstat").read_text().split()[0]) / 1e6
        raise self.error("has no thread `node`")

    def threads(self) -> Iterable[Path]:
        return Path(f"/proc/{self.child.pid}/task").iterdir()

    def is_busy(self) -> bool:
        return any(") R " in read(it / "stat") for it in self.threads())

    def memory_mib(self, field: str = "VmRSS") -> float:
        rest = read(Path(f"/proc/{self.child.pid}/status")).partition(f"\n{field}:")[2]
        if not rest:
            raise self.error("has ended")
        return int(rest.split()[0]) / 1024


def cpu_ms(processes: Iterable[Process]) -> float:
    return sum(it.cpu_ms() for it in processes)


def read(path: Path) -> str:
    """The text of a file, which is empty if the file is gone or not yet there."""
    try:
        return path.read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""
