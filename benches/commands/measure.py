"""Measures every command and API route at a usual size and at ten times that size, with 20 ms to the broker and the store."""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.request import Request

from cluster import (
    CONFIG,
    OPENER,
    POLICY,
    WITHOUT_CLAIM_CHECK,
    Ports,
    Size,
    consume_command,
    fill,
    hidden,
    running,
    twin,
)
from relay import Relay, Traffic

HEAD = ["Job", "Seconds", "Trips", "Broker connections", "Broker requests", "Fetches", "Store requests", "MB", "CPU seconds", "Peak MiB", "Peer's time / own"]
ROUTES = "status topics topics?topic=orders-0-main sizes?topic=orders-0-main refusals refusals/recent families clients lingering fetch claims config"
POSTS = {"explain": {"topic": "orders-0-main", "value_bytes": 20_000_000}, "diagnose": {"error": "MESSAGE_TOO_LARGE"}}
# An API route's figures are the average of this many requests.
REPEATS = 20
# The exit code of `timeout`.
TIMED_OUT = 124


class Job(NamedTuple):
    """A command's arguments, and a peer that does the same job."""

    arguments: str
    peer: tuple[str, list[str]] | None = None
    topic: str | None = None
    """The topic that the command changes. The earlier binary gets its twin."""


class Bench:
    def __init__(self, args: argparse.Namespace) -> None:
        self.program: str = args.sizegate
        self.before: str | None = args.before
        self.only: list[str] = args.only
        self.timeout: int = args.timeout
        self.directory = Path(args.directory)
        self.ports = ports = Ports(*range(args.first_port, args.first_port + len(Ports._fields)))
        self.relay = Relay()
        self.relay.listen("broker", ports.distant_broker, ports.distant_listener)
        self.relay.listen("store", ports.distant_store, ports.store)
        self.config = self.directory / "sizegate.yaml"
        connection = CONFIG.format(broker=ports.distant_broker, ports=ports)
        self.config.write_text(connection + POLICY.format(store=ports.distant_store))
        (self.directory / "plain.yaml").write_text(connection + WITHOUT_CLAIM_CHECK)

    def is_selected(self, name: str) -> bool:
        return not self.only or any(part in name for part in self.only)

    def row(self, name: str, seconds: float, cpu_seconds: float, peak_kib: int, peer_seconds: float | None = None) -> None:
        traffic = self.relay.traffic
        counts = (f"{count:,}" for count in (traffic.trips, traffic.broker_connections, traffic.broker_requests, traffic.fetches, traffic.store_requests))
        ratio = f"{peer_seconds / seconds:.1f}" if peer_seconds else ""
        print_row([name, f"{seconds:.3f}", *counts, f"{traffic.bytes / 1e6:.1f}", f"{cpu_seconds:.3f}", f"{peak_kib / 1024:.0f}", ratio])

    def run(self, name: str, command: list[str], peer_seconds: float | None = None) -> float:
        """Runs a program, prints its row and returns its time. Exit code 1 only reports findings."""
        usage = self.directory / "usage"
        timed = ["/usr/bin/time", "--quiet", "--format=%U %S %M", f"--output={usage}", "timeout", str(self.timeout), *command]
        environment = {"PATH": os.environ["PATH"], "SIZEGATE_CONFIG": str(self.config)}
        self.relay.traffic, started = Traffic(), time.monotonic()
        result = subprocess.run(timed, cwd=self.directory, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False)
        seconds = time.monotonic() - started
        user, system, peak_kib = usage.read_text().split()
        if result.returncode == TIMED_OUT:
            name += ", stopped unfinished"
        elif result.returncode > 1 or "ERROR" in result.stderr:
            name += ", failed"
            print(result.stderr[-1000:], file=sys.stderr)
        self.row(name, seconds, float(user) + float(system), int(peak_kib), peer_seconds)
        return seconds

    def commands(self, size: Size) -> None:
        for job in jobs(size, self.ports):
            if self.is_selected(job.arguments):
                peer_seconds = self.run(*job.peer) if job.peer else None
                if self.before:
                    arguments = job.arguments.replace(job.topic, twin(job.topic)) if job.topic else job.arguments
                    self.run(f"`{job.arguments}`, before", [self.before, *arguments.split()], peer_seconds)
                self.run(f"`{job.arguments}`", [self.program, *job.arguments.split()], peer_seconds)

    def routes(self, pid: int) -> None:
        paths = ["/", "/livez", "/readyz", "/metrics", *(f"/api/v1/{route}" for route in [*ROUTES.split(), *POSTS])]
        for path in filter(self.is_selected, paths):
            body = POSTS.get(path.removeprefix("/api/v1/"))
            request = Request(f"http://127.0.0.1:{self.ports.admin}{path}", json.dumps(body).encode() if body else None, {"content-type": "application/json"})
            self.relay.traffic, started, cpu_before = Traffic(), time.monotonic(), cpu_seconds_of(pid)
            for _ in range(REPEATS):
                with OPENER.open(request, timeout=self.timeout) as response:
                    self.relay.traffic.bytes += len(response.read()) // REPEATS
            self.row(f"`{path}`", (time.monotonic() - started) / REPEATS, (cpu_seconds_of(pid) - cpu_before) / REPEATS, peak_kib_of(pid))

    def recovery(self, size: Size) -> None:
        """Reads intact and lost values through the proxy, from a store that takes 100 ms. CPU time and memory are the consumer's."""
        if not self.is_selected("lost values"):
            return
        self.relay.round_trip_seconds["store"] = 0.1
        self.run(f"librdkafka reads {size.lost_values:,} intact values", consume_command(self.ports.proxy, size.topic("claims", "intact")))
        with hidden(self.directory, size.topic("claims", "lost")):
            self.run(f"librdkafka passes {size.lost_values:,} lost values", consume_command(self.ports.proxy, size.topic("claims", "lost")))
        self.relay.round_trip_seconds["store"] = 0.02


def jobs(size: Size, ports: Ports) -> Iterator[Job]:
    wide, intact, restored = size.topic("orders", "wide"), size.topic("claims", "intact"), size.topic("claims", "restored")
    redriven, waiting = size.topic("logs", "redriven"), size.topic("logs", "waiting")
    rclone = ["rclone", "--config", "/dev/null", "--s3-provider", "Minio", "--s3-endpoint", f"http://127.0.0.1:{ports.distant_store}"]
    rclone += ["--s3-access-key-id", "bench", "--s3-secret-access-key", "benchbench"]
    listing = [*rclone, "size", "--fast-list", ":s3:claims"]
    download = [*rclone, "hashsum", "sha256", "--download", "--include", f"/*/{intact}/**", ":s3:claims/all"]
    yield from map(Job, ["check", "check --cluster", "check --cluster -c plain.yaml", "align", "explain --error MESSAGE_TOO_LARGE"])
    yield Job("explain orders-0-main --value-bytes 20MB")
    yield Job(f"scan {wide}", ("librdkafka reads the topic", consume_command(ports.distant_broker, wide)))
    yield from map(Job, ["claim doctor", "claim inspect claims-0-main 0 0", "claim redeem claims-0-main 0 0", "claim erase claims-0-main 0 0"])
    yield from map(Job, ["claim retention-check", "claim capacity --events-per-day 1000000 --value-bytes 1MiB", "claim orphans"])
    yield Job(f"claim verify {intact}", ("rclone hashes the topic's objects", download))
    yield Job("claim gc", ("rclone lists the bucket", listing))
    yield from map(Job, [f"claim fallback {restored} --output json", f"claim redrive {restored}"])
    yield Job(f"claim redrive {restored} --apply", topic=restored)
    yield from map(Job, ["divert list", f"divert list {waiting}", f"divert list {waiting} --output json", f"divert redrive {waiting} --exceed-rule"])
    yield Job(f"divert redrive {redriven} --exceed-rule --apply", topic=redriven)


def cpu_seconds_of(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().split()[13:15]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def peak_kib_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0])


def print_row(cells: list[str]) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench.sh commands", description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1, 10], metavar="FACTOR", help="multiples of the usual size (default: 1 10)")
    parser.add_argument("--only", nargs="+", default=[], metavar="TEXT", help="run only the jobs whose names contain one of these texts")
    parser.add_argument("--before", type=os.path.realpath, metavar="PATH", help="another sizegate binary, which runs each command first")
    parser.add_argument("--timeout", type=int, default=300, metavar="SECONDS", help="the time after which a job is stopped (default: 300)")
    parser.add_argument("--first-port", type=int, required=True, help=argparse.SUPPRESS)
    for internal in ("--sizegate", "--directory"):
        parser.add_argument(internal, required=True, help=argparse.SUPPRESS)
    args = parser.parse_args()

    bench, filled_topics = Bench(args), 0
    for size in map(Size, sorted(args.sizes)):
        fill(args.sizegate, bench.directory, bench.ports, size, filled_topics, bool(args.before))
        filled_topics = size.topics
        print(f"\n{size.factor} times the usual size\n")
        print_row(HEAD)
        print_row(["---"] * len(HEAD))
        bench.commands(size)
        with running(bench.program, bench.config, bench.ports) as pid:
            bench.recovery(size)
            # `suggest` needs the size of a record that has passed through the proxy.
            subprocess.run(["kcat", "-P", "-b", f"127.0.0.1:{bench.ports.proxy}", "-t", "orders-0-main"], input=b"{}\n", check=True)
            for arguments in filter(bench.is_selected, ["probe", f"suggest --from http://127.0.0.1:{bench.ports.admin}"]):
                bench.run(f"`{arguments.split()[0]}`", [bench.program, *arguments.split()])
            bench.routes(pid)


if __name__ == "__main__":
    main()
