"""Three replicas on one machine: replication speed compared with etcd and PySyncObj, and what
clients notice when the leader is killed.

    python -m leftfold.tools.benchmarks.cluster [--part PART]... [--runs N] [--kills N] [--calm
    SECONDS] [--busy N] [--json]

latency      one client with one command in flight, at the leader; compared with etcd's puts and
             PySyncObj's transfers without batching; and the blocking client's commands and queries
throughput   pipelined transfers; etcd with as many clients and with many more, PySyncObj batched
             and with its journal
kills        kill -9 of the leader's processes: a client's wait (failover.py has more)
restart      kill -9 of all three: the time from their restart to the first reply
calm         full load without failures, next to --busy loops: the number of elections
away         a follower that missed commands rejoins while clients send half of the highest
             load: the rate that they sustain

Clients, replicas and the other systems share the cores and the disk; the load average is printed.
Systems that are not installed are reported as such.

Each part is a function of the same name, which starts its own cluster and returns a dict of
figures. `run` calls the parts, and `show` prints their figures. The replicas run a ledger of
accounts, and load/frames_load.py sends the transfers between them.
"""

import multiprocessing
import os
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any

from attrs import define, frozen
from rich.console import Console
from rich.table import Table

from ...runtime.client.blocking_client import BlockingClient
from ...runtime.errors import OperatorError
from ...runtime.replica.shared_memory import remove_leftovers
from ..metrics.hops import read_trails
from ..replicas.local_cluster import Layout, Members, consensus_counters, leader_of
from ..replicas.local_cluster import kill as kill_replica
from ..terminal.progress_bar import progress
from .load import frames_load as load
from .load.open_loop import OpenLoop
from .measure.report import Directory, Flag, machine, program
from .replica import Ledger, sync_alone
from .rivals import etcd
from .rivals import pysyncobj as syncobj
lazy from . import failover  # A wheel lacks it, since `leftfold bench` kills no leader.

PARTS = ("latency", "throughput", "kills", "restart", "calm", "away")
SESSIONS = 8
MANY_CLIENTS = 64
SYNCOBJ_WINDOW = SESSIONS * load.WINDOW
WARM_UP = 200
TURN = 100
"""How many commands, or queries, the blocking client sends before it changes to the other kind."""
LEADER_S = 60.0
"""The longest wait for a leader."""
CAUGHT_UP_S = 600.0
"""The longest wait for a follower to catch up."""
POLL_S = 0.02
PROGRESS_S = 1.0
LAG_MAX_S = 0.1
"""A follower counts as caught up once it lags the leader by no more than this."""
SETTLE_S = 1.0
"""In `calm`, how much later the second sender starts than the first."""
PACED_S = 10
"""In `away`, the length of each load at a fixed rate."""
RATE_COMMANDS = 200_000
"""In `away`, the most commands that are sent to find the highest rate."""
CALM_COMMANDS = 100_000
"""In `calm`, how many commands a sender encodes and sends at a time."""
SPAWN = multiprocessing.get_context("spawn")


@frozen
class Sizes:
    """The size of each part."""

    commands: Annotated[int, Flag("pipelined, in each run")] = 500_000
    singles: Annotated[int, Flag("one at a time, in each run")] = 5_000
    kills: int = 30
    calm_s: Annotated[float, Flag("seconds", "--calm")] = 600.0
    busy: Annotated[int, Flag("processes that loop beside the calm part")] = 0
    away: Annotated[int, Flag("commands that a replica misses")] = 1_000_000


FULL = Sizes()


@define(eq=False)
class Cluster:
    """Three replicas."""

    members: Members

    @property
    def layout(self) -> Layout:
        """The members' directories and addresses."""
        return self.members.layout

    def leader(self) -> int:
        """Wait until there is a leader, and return its id."""
        deadline = time.monotonic() + LEADER_S
        while not (leader := leader_of(self.layout)):
            if time.monotonic() > deadline:
                raise OperatorError(f"No replica leads within {LEADER_S:.0f} s.")
            time.sleep(POLL_S)
        return leader

    def address(self) -> tuple[str, int]:
        """Return the host and the port at which the leader serves clients."""
        replica = self.layout.replicas[self.leader()]
        return replica.host, replica.port

    def term(self) -> int:
        """Return the highest term that any replica knows."""
        return max(
            consensus_counters(replica).get("term", 0) for replica in self.layout.replicas.values()
        )

    def counter(self, id: int, name: str) -> int:
        """Read a counter of a replica's consensus process. A missing counter is 0."""
        return consensus_counters(self.layout.replicas[id]).get(name, 0)

    def kill(self, id: int) -> None:
        """Kill the replica's process group with SIGKILL, and wait until its processes are gone."""
        process = self.members.members[id].process
        assert process is not None
        os.killpg(process.pid, signal.SIGKILL)
        self.members.members[id].close()
        kill_replica(self.layout.replicas[id])

    def catch_up(self, id: int) -> float:
        """Wait until a restarted replica lags by at most LAG_MAX_S; return the seconds it took."""
        began_s = time.monotonic()
        while True:
            goal = self.counter(self.leader(), "commit_index")
            time.sleep(LAG_MAX_S)
            list(self.members.wait(0))  # This updates `ready` and `alive`.
            if self.members.members[id].ready and self.counter(id, "applied_index") >= goal:
                return time.monotonic() - began_s
            if not self.members.members[id].alive:
                raise OperatorError(f"Replica {id} exited while catching up.")
            if time.monotonic() - began_s > CAUGHT_UP_S:
                raise OperatorError(f"Replica {id} did not catch up in {CAUGHT_UP_S:.0f} s.")


@contextmanager
def running(directory: Path, app: str = load.APP) -> Generator[Cluster]:
    """Run a new cluster in this directory for the duration of the block."""
    layout = Layout.bootstrap(directory / "cluster", app, 3, 0)
    with (directory / "output.txt").open("ab") as errors:
        members = Members(layout, errors=errors)
        try:
            for id in layout.replicas:
                members.start(id)
            members.wait_ready()
            yield Cluster(members)
        except OperatorError as error:
            errors.flush()
            output = (directory / "output.txt").read_text(errors="replace")[-2000:]
            raise OperatorError(f"{error} The replicas printed:\n{output}") from error
        finally:
            members.kill()
            for replica in layout.replicas.values():
                remove_leftovers(replica.directory)


def latency(directory: Path, sizes: Sizes) -> dict[str, Any]:
    """Measure each system's latency with one command in flight."""
    results: dict[str, Any] = {}
    with running(directory) as cluster:
        alone = load.latency(*cluster.address(), commands=sizes.singles, warm_up=WARM_UP)
        trails = read_trails(replica.directory for replica in cluster.layout.replicas.values())
        in_turns = _commands_and_queries(cluster, sizes.singles)
    results["leftfold"] = {"p50_us": alone["p50_us"], "p99_us": alone["p99_us"]} | in_turns
    # The journal process takes a batch from its queue `persist`, and releases the batch once it is
    # synced. A replica's *trail* has both times for its latest batches.
    syncs = [row.released_ns - row.taken_ns for trail in trails for row in trail.rows["persist"]]
    if syncs:
        results["leftfold"]["journal_sync_p50_us"] = _percentiles(syncs)["p50_us"]
    results["leftfold"]["sync_alone_p50_us"] = sync_alone(directory)["fdatasync_p50_us"]
    if etcd.program():
        with etcd_nodes(directory / "etcd") as nodes:
            results["etcd"] = _percentiles(nodes.latencies_ns(sizes.singles, WARM_UP))
    if syncobj.is_installed():
        # The result is each command's latency, followed by the total time.
        *took_ns, _ = syncobj.measure(
            directory / "syncobj",
            commands=sizes.singles + WARM_UP,
            window=1,
            batched=False,
            journal=False,
        )
        results["pysyncobj"] = _percentiles(took_ns[WARM_UP:])
    return results


def _commands_and_queries(cluster: Cluster, count: int) -> dict[str, float]:
    """Measure the median latency of the blocking client's commands and of its queries. The two take
    turns, so that a drift in the machine's speed affects both."""
    commands_ns, queries_ns, account = list[int](), list[int](), load.account(0)
    with BlockingClient.connect(cluster.layout.addresses) as client:
        kinds = (
            (commands_ns, partial(client.ask, load.LEDGER, Ledger.deposit(account, 1))),
            (queries_ns, partial(client.query, load.LEDGER, Ledger.balance(account))),
        )
        for number in range(2 * (count + TURN)):
            turn = number // TURN
            took_ns, call = kinds[turn % 2]
            began_ns = time.perf_counter_ns()
            call()
            took_ns.append(time.perf_counter_ns() - began_ns)
    command_us, query_us = statistics.median(commands_ns) / 1e3, statistics.median(queries_ns) / 1e3
    return {
        "client_command_p50_us": command_us,
        "client_query_p50_us": query_us,
        "query_percent_of_command": 100 * query_us / command_us,
    }


def restart(directory: Path, sizes: Sizes) -> dict[str, Any]:
    """Measure a client's wait after all three replicas start at once, including its backoff."""
    with running(directory) as cluster:
        load.prepare(*cluster.address())
        for id in cluster.layout.replicas:
            cluster.kill(id)
        began_s = time.monotonic()
        for id in cluster.layout.replicas:
            cluster.members.start(id)
        with BlockingClient.connect(cluster.layout.addresses, connect_s=LEADER_S) as client:
            balance = client.ask(load.LEDGER, Ledger.deposit(load.account(0), 1))
            assert balance == load.opening_cents(0) + 1
            return {"answered_after_ms": (time.monotonic() - began_s) * 1e3}


def throughput(directory: Path, sizes: Sizes) -> dict[str, Any]:
    """Measure each system's highest rate of commands. The slower systems get fewer of them."""
    results: dict[str, Any] = {}
    with running(directory) as cluster:
        rate = load.throughput(*cluster.address(), commands=sizes.commands, sessions=SESSIONS)
        if rate["failures"] or rate["refused"]:
            raise OperatorError(f"Not every transfer was applied: {rate}.")
        results["leftfold"] = rate["per_second"]
    fewer = max(SESSIONS, sizes.commands // 50)
    if etcd.program():
        with etcd_nodes(directory / "etcd") as nodes:
            results["etcd"] = nodes.throughput(fewer, SESSIONS)
            results[f"etcd, {MANY_CLIENTS} clients"] = nodes.throughput(fewer, MANY_CLIENTS)
    if syncobj.is_installed():
        *took_ns, all_ns = syncobj.measure(
            directory / "syncobj",
            commands=max(SESSIONS, sizes.commands // 5),
            window=SYNCOBJ_WINDOW,
            batched=True,
            journal=True,
        )
        results["pysyncobj"] = len(took_ns) * 1e9 / all_ns
    return results


@contextmanager
def etcd_nodes(directory: Path) -> Generator[etcd.Etcd]:
    """Run three etcd nodes for the duration of the block."""
    nodes = etcd.Etcd(directory)
    try:
        nodes.start()
        yield nodes
    finally:
        nodes.stop()


def kills(directory: Path, sizes: Sizes) -> dict[str, Any]:
    """Kill the leader repeatedly, and measure a client's wait each time."""
    gaps = failover.waits_ms(None, sizes.kills, 0, directory).get("killed", [0.0])
    return {"gaps_ms": gaps, "median_ms": statistics.median(gaps), "worst_ms": max(gaps)}


def keep_loading(layout: Layout, first: bool, until_s: float, counted: Any) -> None:
    """Send transfers at full rate until `until_s`, to whichever replica leads. Two processes
    alternate: one encodes its next commands while the other sends. `counted` is a shared integer,
    to which both add the transfers that were applied.
    """
    if not first:
        time.sleep(SETTLE_S)
    while time.monotonic() < until_s:
        leader = layout.replicas.get(leader_of(layout))
        result = None
        if leader is not None:
            with suppress(OperatorError, OSError):  # The leader may have just stepped down.
                send = partial(load.throughput, leader.host, leader.port, prepared=True)
                result = send(commands=CALM_COMMANDS, sessions=SESSIONS // 2)
        if result is None or result["refused"]:
            time.sleep(POLL_S)
        elif result["failures"]:
            raise OperatorError(f"Not every transfer was applied: {result}.")
        else:
            with counted.get_lock():
                counted.value += CALM_COMMANDS


def keep_busy(until_s: float) -> None:
    """Compete for a core until `until_s`."""
    while time.monotonic() < until_s:
        pass


def calm(directory: Path, sizes: Sizes) -> dict[str, Any]:
    """Count the elections under full load and without a failure. There should be none."""
    with running(directory) as cluster:
        load.prepare(*cluster.address())
        before, leader = cluster.term(), cluster.leader()
        counted = SPAWN.Value("q", 0)
        began_s = time.monotonic()
        until_s = began_s + sizes.calm_s
        start = partial(SPAWN.Process, daemon=True)
        loads = [
            start(target=keep_loading, args=(cluster.layout, first, until_s, counted))
            for first in (True, False)
        ]
        loads += [start(target=keep_busy, args=(until_s,)) for _ in range(sizes.busy)]
        for process in loads:
            process.start()
        with progress("full load", round(sizes.calm_s), "seconds") as done:
            for process in loads:
                while process.is_alive():
                    process.join(PROGRESS_S)
                    done(round(min(time.monotonic() - began_s, sizes.calm_s)))
        took_s = time.monotonic() - began_s
        after, successor = cluster.term(), leader_of(cluster.layout)
    return {
        "seconds": took_s,
        "busy_loops": sizes.busy,
        "transfers_per_s": counted.value / took_s,
        "loads_failed": sum(process.exitcode != 0 for process in loads),
        "term_before": before,
        "term_after": after,
        "elections": after - before,
        "same_leader": leader == successor,
    }


def away(directory: Path, sizes: Sizes) -> dict[str, Any]:
    """Let a follower miss commands and then rejoin under load. Compare the clients' rate while it
    catches up with their rate before.

    Half of the highest rate is the *pace*. It is sent once to the two remaining replicas, as the
    baseline, and then again and again until the follower has caught up. The worst of those rates
    counts.
    """
    with running(directory) as cluster:
        host, port = cluster.address()
        full = load.throughput(host, port, commands=min(RATE_COMMANDS, sizes.away))
        leader = cluster.leader()
        follower = next(id for id in cluster.layout.replicas if id != leader)
        cluster.kill(follower)
        missed = load.throughput(host, port, commands=sizes.away, prepared=True)
        pace = full["per_second"] / 2
        never = threading.Event()
        baseline_load = _paced(host, port, pace)
        rate_before = _answer_rate(baseline_load, never)
        # This load is set up before the follower starts, so that it can begin at the same time.
        first_load = _paced(host, port, pace)
        caught_up = threading.Event()
        took_s: list[float] = []  # The thread's result. It stays empty if the thread fails.

        def rejoin() -> None:
            cluster.members.start(follower)
            took_s.append(cluster.catch_up(follower))
            caught_up.set()

        thread = threading.Thread(target=rejoin, daemon=True)
        thread.start()
        rates_during = [_answer_rate(first_load, caught_up)]
        while thread.is_alive():
            rates_during.append(_answer_rate(_paced(host, port, pace), caught_up))
        thread.join()
        if not took_s:
            raise OperatorError(f"Replica {follower} did not catch up.")
        leader_after = cluster.leader()
    return {
        "missed": sizes.away,
        "full_per_s": full["per_second"],
        "two_replicas_per_s": missed["per_second"],
        "pace_per_s": round(first_load.schedule.per_second),
        "rate_before_per_s": rate_before,
        "rate_during_per_s": [round(rate) for rate in rates_during],
        "kept_percent": 100 * min(rates_during) / rate_before,
        "caught_up_s": took_s[0],
        "same_leader": leader == leader_after,
    }


def _paced(host: str, port: int, per_second: float) -> OpenLoop:
    """Set up a load that sends transfers at a fixed rate, whether or not they are answered."""
    return OpenLoop.connect(host, port, load.ACCOUNTS, per_second, PACED_S)


def _answer_rate(paced: OpenLoop, cutoff: threading.Event) -> float:
    """Send the whole load, and return the answers per second. If `cutoff` is set meanwhile, only
    the time until then counts."""
    samples: list[tuple[float, int]] = []  # Each is a time, and the number of answers by then.
    done = threading.Event()

    def sample() -> None:
        while not cutoff.wait(POLL_S) and not done.is_set():
            samples.append((time.monotonic(), paced.replies.tally.replies))

    began_s, answered_before = time.monotonic(), paced.replies.tally.replies
    sampler = threading.Thread(target=sample, daemon=True)
    sampler.start()
    try:
        paced.run()
    finally:
        done.set()
        sampler.join()
        paced.close()
    if cutoff.is_set() and samples:
        ended_s, answered = samples[-1]
    else:
        ended_s, answered = time.monotonic(), len(paced.took_ns)
    return (answered - answered_before) / (ended_s - began_s)


def _percentiles(took_ns: list[int]) -> dict[str, float]:
    ordered = sorted(took_ns)
    return {
        "p50_us": ordered[len(ordered) // 2] / 1e3,
        "p99_us": ordered[len(ordered) * 99 // 100] / 1e3,
    }


MEASURE: dict[str, Callable[[Path, Sizes], dict[str, Any]]] = {
    "latency": latency,
    "throughput": throughput,
    "kills": kills,
    "restart": restart,
    "calm": calm,
    "away": away,
}


def run(
    parts: Annotated[Sequence[str], Flag("only these", "--part", PARTS)] = PARTS,
    runs: int = 3,
    sizes: Sizes = FULL,
    parent: Directory = None,
) -> dict[str, Any]:
    """Measure the parts: latency, throughput and restart several times, the others once."""
    absent = [
        name
        for name, present in (("etcd", etcd.program()), ("pysyncobj", syncobj.is_installed()))
        if not present
    ]
    results: dict[str, Any] = {
        "machine": machine(),
        "load_before": os.getloadavg(),
        "absent": absent,
    }
    for part in parts:
        measured: list[dict[str, Any]] = []
        count = runs if part in ("latency", "throughput", "restart") else 1
        for number in range(1, count + 1):
            print(f"{part}: run {number} of {count}", file=sys.stderr, flush=True)
            with tempfile.TemporaryDirectory(dir=parent, prefix="leftfold-bench-") as directory:
                measured.append(MEASURE[part](Path(directory), sizes))
        results[part] = measured
    return results | {"load_after": os.getloadavg()}


def show(results: dict[str, Any]) -> None:
    """Print the table."""
    loads = (
        " ".join(f"{load:.1f}" for load in results[when]) for when in ("load_before", "load_after")
    )
    table = Table(
        "part", "metric", "median", "runs", title=f"{results['machine']}, load {' → '.join(loads)}"
    )
    for part in PARTS:
        if part not in results:
            continue
        for name in results[part][0]:
            values = [result[name] for result in results[part]]
            for label, numbers in _table_rows(name, values):
                table.add_row(part, label, _median(numbers), " · ".join(map(_format, numbers)))
    console = Console()
    console.print(table)
    for name in results["absent"]:
        console.print(f"Not installed, not measured: {name}.")


def _table_rows(name: str, values: list[Any]) -> list[tuple[str, list[Any]]]:
    """Turn one metric's value from each run into (label, numbers) pairs for the table. A dict
    gives a pair for each of its keys, and lists are joined."""
    if isinstance(values[0], dict):
        rows: list[dict[str, float]] = values
        return [(f"{name} {key}", [result[key] for result in rows]) for key in rows[0]]
    if isinstance(values[0], list):
        return [(name, [number for result in values for number in result])]
    return [(name, values)]


def _median(numbers: list[Any]) -> str:
    plain = all(isinstance(number, int | float) for number in numbers)
    return _format(statistics.median(numbers)) if plain and numbers else ""


def _format(value: Any) -> str:
    return f"{value:,.1f}" if isinstance(value, float) else str(value)


main = program(run, show)

if __name__ == "__main__":
    main()
