#!/usr/bin/env python3
"""Runs Apache Kafka's own tests with ketcd in the place of each broker. README.md explains how."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from lists import HERE, Job, all_jobs, chosen_jobs, left_out_pattern
from report import Report, read_results

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
PEERS = Path(os.environ.get("KETCD_PEERS") or CACHE / "ketcd-peers").resolve()

# JUnit interrupts a test after 150 s. This limit is for a class whose test ignores that.
SECONDS_FOR_A_CLASS = 3600


def find_etcd() -> str:
    built = sorted(PEERS.glob("etcd-*/etcd"))
    etcd = built[-1] if built else shutil.which("etcd")
    if etcd is None:
        raise SystemExit("etcd not found: run make etcd")
    return str(etcd)


def command(job: Job, program: Path) -> list[str]:
    jars = PEERS / f"kafka-suite-{job.version}"
    wanted = "|".join(rf"\w+\.{method}" for method in job.methods) or ".*"
    return [
        str(HERE / "isolated.sh"),
        find_etcd(),
        f"@{HERE.parent}/setup/java.options",
        # The tests with TLS write new key stores, each with 10,000 rounds of hashing by default.
        *(f"-Dkeystore.pkcs12.{use}IterationCount=1" for use in ("keyPbe", "certPbe", "mac")),
        f"-Dketcd.program={program}",
        *("-cp", f"{jars}/classes:{jars}/lib/*"),
        *("ketcd.adapter.Run", job.full_name, wanted, left_out_pattern()),
    ]


def run(job: Job, program: Path, folder: Path) -> float:
    """Runs the job in an empty folder, and returns its seconds."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)

    started = time.monotonic()
    with (folder / "output.log").open("w") as output:
        try:
            subprocess.run(
                command(job, program),
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=SECONDS_FOR_A_CLASS,
                check=False,
            )
        except subprocess.TimeoutExpired:
            print(f"killed after {SECONDS_FOR_A_CLASS} s", file=output)
    return time.monotonic() - started


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", type=Path, required=True, help="the program ketcd")
    parser.add_argument("--results", type=Path, required=True, help="the folder for results and logs")
    parser.add_argument("--jobs", type=int, required=True, help="how many classes run at once")
    parser.add_argument("names", nargs="*", metavar="CLASS[.METHOD]", help="default: all of classes.txt")

    options = parser.parse_args()
    if not os.access(options.broker, os.X_OK):
        parser.error(f"{options.broker} is not a program")
    return options


def main() -> int:
    # Ctrl-C ends this process at once, upon which the kernel ends all that isolated.sh has started.
    signal.signal(signal.SIGINT, signal.SIG_DFL)

    options = parse_options()
    jobs = chosen_jobs(options.names) if options.names else all_jobs()
    program, results = options.broker.resolve(), options.results.resolve()
    report = Report(results)
    print(f"kafka-suite: {program}, {options.jobs} classes at once, results in {results}", flush=True)

    with ThreadPoolExecutor(options.jobs) as pool:
        running = {pool.submit(run, job, program, results / job.name): job for job in jobs}
        for number, future in enumerate(as_completed(running), start=1):
            job, seconds = running[future], future.result()
            line = report.add(job, read_results(job, results / job.name))
            print(f"[{number}/{len(jobs)}] {seconds:4.0f} s  {line}", flush=True)

    return 0 if report.finish(is_whole_run=not options.names) else 1


if __name__ == "__main__":
    sys.exit(main())
