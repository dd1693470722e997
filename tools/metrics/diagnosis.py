"""Says where the time of a window's slowest requests went, and what else could explain it.

A `Window` is the difference between two readings of a replica's metrics (sample.py). The first
sentence names a cause. If the logic process, which runs the handlers, was saturated, that is the
cause. Otherwise the longest delays of the *hops* between the processes are compared with the
longest request. A cause counts if it can explain at least half of a delay, which is why many
conditions here double a figure.

`diagnosis` joins three parts: `_slowest_requests` gives that first sentence, `_servers` looks at
the web server and the FIX acceptor, and `_circumstances` adds snapshots, releases and the like.
"Logic" is short for the logic process.
"""

import time
from collections.abc import Iterator

from ...runtime.metrics.server_metrics import FIX, REQUEST_NS
from ...runtime.metrics.slow_events import LARGE_ANSWER_BYTES
from ...runtime.replica.config import KIB, MIB
from ...runtime.replica.topology import CONSENSUS, GATEWAY, JOURNAL, LOGIC, PROCESSES
from .durations import NOTICEABLE_NS, format_ns
from .handler_times import HandlerTime, measure_logic
from .sample import HOPS, Window

UNSEEN = "Time in clients, the network and unread sockets is not included."
LATENCIES = {"commands": "latency_ns", "queries": "query_latency_ns"}
SATURATED_SHARE = 0.8
WAIT_PER_RUN_MAX = 9
"""The ratio of logic's wait for a core to its run time, above which its methods are not to
blame."""
NOTABLE_PERCENT = 10
"""Whatever takes less of the window is not worth a remark."""
STARVED_PERCENT = 30
"""Shorter waits for a core are usual wherever processes share cores."""
STARVED_BESIDE_DISK_PERCENT = 50
"""If the disk explains the journal's delay, its waits for a core are named only from this on."""
RECENT_RELEASE_S = 3600
FAST_GROWTH_MIB_PER_S = 2
MORE_WEB_PROCESSES = "run more web processes, with --processes"
MORE_CONNECTIONS = "{} has time to spare, so have clients use more connections, and renew them"
MORE_ACCEPTORS = "spread the members over more acceptors"
MORE_CORES = "give the machine more cores, or move this server to another"


def longest_request_ns(window: Window) -> int:
    """The longest latency of a command or a query that was answered in this window."""
    return max(window.histogram(GATEWAY, name).max for name in LATENCIES.values())


def longest_seen_ns(window: Window) -> int:
    """Return the longest request, as seen by the replica or by its web server and FIX acceptor."""
    in_servers = (window.histogram(name, REQUEST_NS).max for name in window.after.servers)
    return max([longest_request_ns(window), *in_servers])


def diagnosis(window: Window) -> str:
    """One sentence on the slowest requests, and one for each unusual circumstance."""
    return " ".join([_slowest_requests(window), *_servers(window), *_circumstances(window)])


def _slowest_requests(window: Window) -> str:
    """Return the sentence on the slowest requests. The first of these that applies decides it:

    1. Logic was saturated.
    2. No request was slow enough to notice.
    3. The hops together explain less than half of the longest request, so it waited elsewhere.
    4. The hop with the longest delay is the cause. A busy logic process is named beside it.
    """
    longest_ns = longest_request_ns(window)
    took = f"Requests took up to {format_ns(longest_ns)}" if longest_ns else "No request ended"
    if not longest_ns and longest_seen_ns(window):
        took += " in the replica"
    # Check for saturation first, since a call that is still running is in no histogram yet.
    if window.seconds and busy_share(window) >= SATURATED_SHARE:
        return f"{took}: {_cause_in(window, LOGIC, window.seconds * 1e9)}."
    if longest_ns < NOTICEABLE_NS:
        return f"{took}; {_logic(window)}."
    delays = [
        (window.histogram(hop.process, name).max, hop.process)
        for hop in HOPS
        for name in (hop.wait_histogram, hop.service_histogram)
    ]
    if 2 * sum(delay_ns for delay_ns, _ in delays) < longest_ns:
        others = " or for other replicas" if len(window.after.last_members) > 1 else ""
        return f"{took}, mostly waiting for admission{others}; {_logic(window)}."
    delay_ns, process = max(delays)
    if process == CONSENSUS and 2 * sum(_disk_delays_ns(window)) >= delay_ns:
        process = JOURNAL  # Consensus collects the next batch until the disk has stored the last.
    cause = _cause_in(window, process, delay_ns)
    if process == LOGIC or 100 * busy_share(window) < NOTABLE_PERCENT:
        return f"{took}: {cause}."
    # Paced work, such as timers, delays many requests, although no single batch is long.
    in_logic = _cause_in(window, LOGIC, delay_ns)
    # Name both causes. `measure_logic` lists logic's largest share first. The hop leads the
    # sentence if that share is an *activity* of leftfold's own, such as garbage collection, and not
    # a method of the app. It also leads if the journal explains half of the longest request.
    largest_share = measure_logic(window)[0]
    journal_explains = process == JOURNAL and 2 * delay_ns >= longest_ns
    if largest_share.is_activity or journal_explains:
        return f"{took}: {cause}; {in_logic}."
    return f"{took}: {in_logic}; {cause}."


def _servers(window: Window) -> Iterator[str]:
    """Diagnose the web servers and the FIX acceptor. The replica may look idle while its users wait
    for a server in front of it."""
    web = [name for name in window.after.servers if name != FIX]
    fix = [name for name in window.after.servers if name == FIX]
    for title, names, remedy in (
        ("The web server", web, MORE_WEB_PROCESSES),
        ("The FIX acceptor", fix, MORE_ACCEPTORS),
    ):
        if not names:
            continue
        longest_ns = max(window.histogram(name, REQUEST_NS).max for name in names)
        if longest_ns >= max(NOTICEABLE_NS, 2 * longest_request_ns(window)):
            yield f"{title} took up to {format_ns(longest_ns)} to answer."
        demands = _demands_percent(window, names)
        if max(demands.values(), default=0.0) >= 100 * SATURATED_SHARE:
            yield f"{title} is saturated: {_saturation(window, demands, remedy)}."


def _demands_percent(window: Window, names: list[str]) -> dict[str, float]:
    """Return how much of the time each process ran, or waited for a core. A process that is
    starting or gone is left out.
    """
    demands: dict[str, float] = {}
    for name in names:
        ran = window.cpu_percent(name)
        was_listening = window.before.counter(name, "is_listening")
        if ran is not None and was_listening and not window.count(name, "restarts"):
            demands[name] = ran + (window.core_wait_percent(name) or 0.0)
    return demands


def _saturation(window: Window, demands: dict[str, float], remedy: str) -> str:
    """Describe a saturated server's busiest process, with the remedy that fits: more cores, a
    better spread of the connections, or else `remedy`."""
    by_demand = sorted(demands, key=lambda name: demands[name])
    idlest, busiest = by_demand[0], by_demand[-1]
    used = f"{busiest} used {window.cpu_percent(busiest):.0f} % of a core"
    waited = window.core_wait_percent(busiest) or 0.0
    if waited >= STARVED_PERCENT:
        return f"{used}, and waited for one {waited:.0f} % of the time; {MORE_CORES}"
    if demands[idlest] < demands[busiest] / 2:  # A connection stays with its process.
        return f"{used}; {MORE_CONNECTIONS.format(idlest)}"
    return f"{used}; {remedy}"


def _circumstances(window: Window) -> Iterator[str]:
    if not window.seconds:
        return
    if window.after.counter(JOURNAL, "snapshot_written_bytes"):
        yield "A snapshot is being written."
    elif window.before.counter(JOURNAL, "snapshot_written_bytes") or window.rate(
        LOGIC, "snapshots"
    ):
        yield "A snapshot was being written."
    growth = window.after.counter(CONSENSUS, "memory_growth_bytes") / MIB
    if growth >= FAST_GROWTH_MIB_PER_S:
        yield f"The state's memory is growing by {growth:,.0f} MiB/s."
    largest = max(measure_logic(window), key=lambda row: row.answer_bytes, default=None)
    if largest and largest.answer_bytes >= LARGE_ANSWER_BYTES:
        yield f"{largest.label} has large replies, of {largest.answer_bytes / KIB:,.0f} KiB each."
    if longest_request_ns(window) >= NOTICEABLE_NS or busy_share(window) >= SATURATED_SHARE:
        yield from _recent_release(window)
        yield from _waits(window)


def _recent_release(window: Window) -> Iterator[str]:
    age_s = max(0.0, time.time() - window.after.counter(LOGIC, "build_activated_ms") / 1000)
    if age_s < RECENT_RELEASE_S:
        age = f"{age_s:.0f} s" if age_s < 120 else f"{age_s / 60:.0f} min"
        yield f"A release became active {age} ago."


def _waits(window: Window) -> Iterator[str]:
    waits = {process: window.core_wait_percent(process) or 0.0 for process in PROCESSES}
    if (ran := window.cpu_percent(LOGIC)) is not None:
        # The time in which logic was busy, but neither ran nor waited for a core.
        blocked = 100 * busy_share(window) - ran - waits[LOGIC]
        if blocked >= max(NOTABLE_PERCENT, ran / 2):
            yield f"The logic process was blocked, not computing, {blocked:.0f} % of the time."
    waited, process = max((waited, process) for process, waited in waits.items())
    if waited >= STARVED_PERCENT:
        yield f"{process.capitalize()} waited most for a core ({waited:.0f} %)."


def busy_share(window: Window) -> float:
    """The fraction of the window in which logic was not idle."""
    return sum(row.share for row in measure_logic(window))


def _cause_in(window: Window, process: str, delay_ns: float) -> str:
    """Explain a delay in one process: by a lack of cores, by the app's methods, or by the disk.

    A process is *starved* if its waits for a core are long enough to explain the delay.

    - For logic, name its methods, and add the starvation if there is any. If it hardly got to run,
      name only the starvation, as for the other processes.
    - For the journal, name the disk if it explains the delay. Waits for a core are then secondary,
      and are added only if they took half of the time.
    - For any other case, name the starvation, or else just the process.
    """
    waited_percent = window.core_wait_percent(process) or 0.0
    waited_ns = waited_percent / 100 * window.seconds * 1e9
    could_explain = waited_ns >= delay_ns / 2
    ran_percent = window.cpu_percent(process) or 0.0
    is_starved = (
        could_explain and waited_percent > ran_percent and waited_percent >= STARVED_PERCENT
    )
    starvation = f"waited for a core {waited_percent:.0f} % of the time"
    if process == LOGIC:
        if not is_starved:
            return _logic(window)
        if waited_percent < WAIT_PER_RUN_MAX * ran_percent:
            return f"{_logic(window)}, and {starvation}"
        return f"{process} {starvation}"
    disk_ns = _disk_delays_ns(window)
    if process == JOURNAL and 2 * sum(disk_ns) >= delay_ns:
        also = (
            f", and the journal {starvation}"
            if waited_percent >= STARVED_BESIDE_DISK_PERCENT
            else ""
        )
        return f"the disk took up to {format_ns(max(disk_ns))} for a batch{also}"
    if is_starved:
        return f"{process} {starvation}"
    return f"{process} held them for up to {format_ns(delay_ns)}"


def _disk_delays_ns(window: Window) -> list[int]:
    """The longest write and the longest sync. A batch waits for both."""
    return [window.histogram(JOURNAL, name).max for name in ("write_ns", "fsync_ns")]


def _logic(window: Window) -> str:
    """Say how busy the logic process was, and with what."""
    times = measure_logic(window)
    if not times or busy_share(window) < 0.01:
        return "the logic process was nearly idle"
    first, *others = times
    if not window.seconds:
        return f"{100 * first.share:.0f} % of logic's work was in {_name(first)}"
    # Name the second largest share too, since it may be the real cause, as when a method's garbage
    # is collected.
    share_min = min(NOTABLE_PERCENT / 100, first.share / 2)
    named = [first, *(row for row in others[:1] if row.share >= share_min)]
    shares = " and ".join(f"{100 * row.share:.0f} % in {_name(row)}" for row in named)
    return f"the logic process was busy {100 * busy_share(window):.0f} % of the time, {shares}"


def _name(row: HandlerTime) -> str:
    return row.message if row.is_activity else row.label
