"""Sends the same sequences to Consul and to Tribune, and prints each unlisted difference."""

import argparse
import contextlib
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import exceptions, fast, slow
from .cluster import Cluster
from .comparison import Result, compare, compare_from_empty, shrink
from .step import Step

SEQUENCE_LENGTH = 100

# Each difference takes seconds to shrink, and most have the same few causes.
DIFFERENCES_MAX = 5


@contextlib.contextmanager
def running(binaries: list[str], has_tokens: bool) -> Iterator[list[Cluster]]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        clusters = [
            Cluster(it, Path(folder) / str(number), has_tokens)
            for number, it in enumerate(binaries)
        ]
        for cluster in clusters:
            stack.callback(cluster.stop)
            cluster.start()
        yield clusters


def run_fast(clusters: list[Cluster], seeds: range) -> list[Result]:
    results: list[Result] = []
    for seed in seeds:
        result = compare_from_empty(
            clusters, fast.Generator(seed, clusters[0].has_tokens).sequence(SEQUENCE_LENGTH)
        )
        results.append(result)
        if result.difference:
            print(f"seed {seed}:\n{shrink(clusters, result.difference)}\n", flush=True)
            if sum(it.difference is not None for it in results) == DIFFERENCES_MAX:
                break
    return results


def run_slow(clusters: list[Cluster], seeds: range) -> list[Result]:
    def run(seed: int) -> Result:
        # The ticks of the sequences should not coincide.
        time.sleep((seed - seeds.start) * 0.23)
        result = compare(clusters, slow.sequence(seed))
        if result.difference:
            print(f"slow seed {seed}:\n{result.difference}\n", flush=True)
        return result

    with ThreadPoolExecutor(len(seeds)) as threads:
        return list(threads.map(run, seeds))


def run_file(clusters: list[Cluster], path: Path) -> list[Result]:
    result = compare(
        clusters, [Step(**json.loads(it)) for it in path.read_text().splitlines() if it]
    )
    print(result.difference or "", end="\n" if result.difference else "")
    return [result]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python3 -m tests.differential", description=__doc__)
    parser.add_argument("consul", help="the path of Consul")
    parser.add_argument(
        "tribune", help="the path of Tribune, or of Consul again to test this program"
    )
    parser.add_argument("--kind", choices=["open", "tokens", "slow"], default="open")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seeds", type=int, default=100, help="the number of sequences")
    parser.add_argument(
        "--replay", type=Path, help="a file with the lines of a printed sequence, instead of seeds"
    )
    options = parser.parse_args()
    exceptions.require_entries(Path(__file__).parents[2] / "docs")

    seeds = range(options.first, options.first + options.seeds)
    with running([options.consul, options.tribune], options.kind == "tokens") as clusters:
        if options.replay:
            results = run_file(clusters, options.replay)
        else:
            results = (
                run_slow(clusters, seeds) if options.kind == "slow" else run_fast(clusters, seeds)
            )
    differences = sum(it.difference is not None for it in results)
    sent = sum(it.sent for it in results)
    print(f"{differences} of {len(results)} sequences differ, after {sent} steps.")
    return 1 if differences else 0


if __name__ == "__main__":
    sys.exit(main())
