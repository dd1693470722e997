"""Decides when memory is full, so that a leader refuses commands before they enter the log
(memory_refusal.py). No handler may decide that, since memory use differs between replicas. Nor is
full memory a reason to hand over the lead, since the other replicas hold the same state.

The last tenth of the limit, up to RESERVE_BYTES_MAX, is a reserve for queries, timers and the
commands that free memory; `Thresholds` divides it.

*Logic* is the process that holds the state. An *exporter* copies events to another system, and a
*post* is a message from another cluster's actors. Here a *refusal* is the whole period in which
commands are refused.

Memory is measured in two ways. What is *taken* is the kernel's figure. What is *in use* is that
figure less the *holes*: memory that the logic process has freed and can reuse
(runtime/logic/reusable_memory.py). The holes may turn out to be of the wrong size for new objects.

The invariant: whatever is refused, there is room for the commands that free memory. These commands
may archive an actor by emitting its data as events. So in an app whose freeing commands may emit
events, the room for retained events always counts as taken. Events beyond that room stay in memory
until an exporter has read them. If that leaves little memory, the freeing commands are refused too.

Timers and posts from other clusters go on while memory is full, since they may free some. But the
cluster never drops an event or an effect that it has yet to deliver, so timers and posts that
create those would use up the reserve. While commands are refused, both therefore wait if an
exporter is behind. Posts also wait once logic has grown by `Thresholds.step` during the refusal.
Timers (../proposing/time_entries.py) wait only once the timers themselves have caused that much
growth. A timer or a post that is marked `frees=True` waits only when the freeing commands do.

Memory may seem full only because of garbage in reference cycles (*dropped cycles*). So a refusal
begins with a search for such garbage (runtime/logic/cycle_pacing.py). Commands wait for its end,
however long it takes, and are refused only if it has not left room for `Thresholds.step`.

Memory is measured several times a second. If the growth per command could use up the room between
two measurements, the leader is *paced*: it takes no more commands than will fit. Python then
measures before each entry. The fast path (the main loop in C) goes on until it has taken that many
commands, or logic has worked long enough to fill half of the room. While memory is full, the leader
is paced and stays in Python.

Each `poll` measures memory, updates the estimates of the holes and of the growth, and calls
`_decide`. A refusal passes through three states:

1. `_needs_search`: `refusal` is set, and logic has yet to be asked for the search.
2. `_awaits_search`: logic searches. So far, commands only wait.
3. `_has_refused`: the search has not freed enough. Commands are refused, and the operator is
   warned.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from attrs import define, field

from ....actors.limits import Limits
from ....shm import Counters, Producer
from ...protocol.memory_slots import ASK_MEMORY, ASK_MEMORY_AFTER_SEARCH
from ...replica.memory_use import GIB, MemoryGauge, Usage, usage_text
from ...replica.running_command import (
    EVENT_BYTES,
    LOGIC_BYTES_MAX,
    MAY_ARCHIVE,
    MEMORY_PERCENT,
    OWED_COUNT,
    PID,
    RunningCommand,
)
from .memory_growth import MemoryGrowth

RESERVE_SHARE, RESERVE_BYTES_MAX = 10, 2 * GIB
EVENTS_KEPT_BYTES = Limits().events_kept_bytes_max
OUTPUTS_KEPT_BYTES = 8 << 20
"""The memory in which runtime/logic/recent_outputs.py keeps a second copy of recent events."""
WARNING_SHARE = 0.8
REFRESH_NS = 2_000_000_000
CAUGHT_UP_NS = 1_000_000_000
"""A refusal lasts until an exporter has kept up for this long. Otherwise each batch that it exports
would end the refusal. Its backlog would then use up the `step` that is meant for finding out
whether new objects fit the holes."""
ASK_SOON_NS, ASK_RARELY_NS = 400_000_000, 60_000_000_000
ASK_TIME_SHARE = 50
"""Logic spends at most 1/N of its time measuring."""
BURST_COMMANDS, BURST_BYTES = 200_000, 2 * GIB
"""About the most that logic applies, or allocates, between two regular measurements."""
FILL_BYTES_PER_NS = 10
"""About the fastest rate at which logic allocates memory."""
FIRST_GUESS_BYTES, RECENT_COMMANDS = 256 * 1024, 2048
"""The growth per command that is assumed at first, and over how many commands it is averaged."""
HALF_LIFE_COMMANDS = 50_000
"""The number of commands after which the highest such average is halved. It fades slowly, because
commands that fill holes show no growth until the holes are gone. An average above FIRST_GUESS_BYTES
fades sooner, since it would hold the leader back too much."""

ROOMY, NO_ROOM_TO_DOUBLE, NEARLY_FULL = range(3)
WARNINGS = {
    NO_ROOM_TO_DOUBLE: "An upgrade or a snapshot, which can double the state, may not fit.",
    NEARLY_FULL: "Near the limit, commands will be refused.",
}
REMEDY = "Delete actors, or give every replica more memory."
OWED_COUNT_NAMED = 1_000
"""Once this many effects, results and dropped timers are pending, messages name them as a cause of
full memory."""
EXPORT_REMEDY = "Commands that free memory are refused too, until an exporter has caught up."


class Thresholds(NamedTuple):
    """The sizes at which a leader's decisions change, in bytes."""

    full: int
    """Commands are refused once this much is in use."""
    margin: int
    """A refusal ends only when the usage has fallen by this much, so that it does not flutter."""
    taken_max: int
    """Commands are also refused once this much is taken, since the holes evidently do not fit."""
    step: int
    """How much more may be taken each time that deleting ends a refusal, to try the new holes. It is
    also how many bytes of events may always wait for an exporter, and what timers and posts may add
    during a refusal."""
    last_resort: int
    """The limit for all such steps together. Memory beyond it is kept for the commands that free
    memory."""

    @classmethod
    def of(cls, limit: int) -> Thresholds:
        """Return the thresholds for a memory limit."""
        reserve = min(limit // RESERVE_SHARE, RESERVE_BYTES_MAX)
        return cls(
            full=limit - reserve,
            margin=reserve // 4,
            taken_max=limit - reserve // 2,
            step=reserve // 10,
            last_resort=limit - reserve // 5,
        )


def level_of(in_use_bytes: int, logic_bytes: int, limit_bytes: float) -> int:
    """Return how short memory is: ROOMY, NO_ROOM_TO_DOUBLE or NEARLY_FULL. tools/metrics/alerts.yml
    has the same thresholds."""
    if in_use_bytes > WARNING_SHARE * limit_bytes:
        return NEARLY_FULL
    return NO_ROOM_TO_DOUBLE if in_use_bytes + logic_bytes > limit_bytes else ROOMY


@define(eq=False)
class MemoryRoom:
    """Tracks how full this replica's memory is."""

    gauge: MemoryGauge
    running: RunningCommand | None
    """The logic process's status in shared memory, or None if there is no such process, as in
    tests."""
    apply: Producer
    """The ring (a queue in shared memory) to the logic process."""
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    refusal: str = field(default="", init=False)
    """Why commands are refused; empty while there is room."""
    waits_for_export: bool = field(default=False, init=False)
    """Whether the commands that free memory are refused as well."""
    timers_wait: bool = field(default=False, init=False)
    """Whether timers wait for memory too."""
    posts_wait: bool = field(default=False, init=False)
    """Whether the posts of other clusters wait for memory too."""
    timers_index: int = field(default=0, init=False)
    """The last entry that may fire a timer. Whoever proposes such an entry sets this field."""
    is_paced: bool = field(default=False, init=False)
    """Whether the leader takes only as many commands as will fit until the next measurement."""
    commands_max: int = field(default=0, init=False)
    """While paced: how many commands may be unapplied."""
    work_ns_max: int = field(default=0, init=False)
    """While paced: how long logic may work before memory is measured again, whatever it runs."""
    usage: Usage = field(default=Usage(0, 0, 0, ""), init=False)
    _needs_search: bool = field(default=False, init=False)
    """Whether logic has yet to be asked for the search with which this refusal begins."""
    _awaits_search: bool = field(default=False, init=False)
    """Whether logic was asked for a search, and has not reported its end."""
    _has_just_searched: bool = field(default=False, init=False)
    """Whether logic has reported the end of that search since the last poll."""
    _has_refused: bool = field(default=False, init=False)
    """Whether this refusal has outlasted its search. Until then, commands only wait."""
    _reusable_bytes: int = field(default=0, init=False)
    """The size of the holes: logic's last measurement, less what has probably been filled since."""
    _event_bytes: int = field(default=0, init=False)
    """The size of the events that logic kept at the last poll."""
    _allowed_bytes: int = field(default=0, init=False)
    """How much may be taken, if deleting has ended a refusal without lowering the kernel's
    figure."""
    _full_at_bytes: int = field(default=0, init=False)
    """The most that was in use during this refusal."""
    _grown_max_bytes: int = field(default=0, init=False)
    """What logic may use during this refusal, before posts wait."""
    _excused_bytes: int = field(default=0, init=False)
    """How much logic has grown during this refusal while no timer ran."""
    _settled_index: int = field(default=0, init=False)
    """The last entry from before this refusal or this term. Timers are not blamed for growth up to
    this entry."""
    _applied_index: int = field(default=0, init=False)
    """The last entry that logic had applied at the previous poll."""
    _peak_bytes: float = field(default=FIRST_GUESS_BYTES, init=False)
    """The assumed growth per command: the highest recent average, which fades over time."""
    _grown_bytes: int = field(default=0, init=False)
    """The growth during the last `_grown_commands` commands."""
    _grown_commands: int = field(default=16, init=False)
    _growth: MemoryGrowth = field(factory=MemoryGrowth, init=False)
    _commands: int = field(default=0, init=False)
    """The argument `commands` of the previous poll."""
    level: int = field(default=ROOMY, init=False)
    """How short memory is (`level_of`). It falls with some delay, so that warnings are not
    repeated."""
    _export_lag_ns: int = field(default=-CAUGHT_UP_NS, init=False)
    """When `waits_for_export` was last true."""
    _refresh_ns: int = field(default=0, init=False)
    _asked: tuple[int, int] = field(default=(-ASK_RARELY_NS, -1), init=False)
    """When logic was last asked, and the entry that it had applied."""
    _pause_ns: int | None = field(default=0, init=False)
    """The least time between two requests to logic for a measurement, or None while one is
    unanswered."""

    @property
    def is_tight(self) -> bool:
        """Whether memory must be measured before each entry of timers."""
        taken, logic, limit, _ = self.usage
        return level_of(taken, logic, limit) != ROOMY

    def poll(
        self, now_ns: int, applied_index: int, commands: int | None, last_index: int = 0
    ) -> None:
        """Measure the memory in use, and decide what to refuse.

        `commands` counts the commands that this replica has proposed and applied, and is None
        unless the replica serves as the leader. `last_index` is the end of its log.
        """
        logic_pid = 0 if self.running is None else self.running.words[PID]
        if not logic_pid:
            return
        try:
            if now_ns >= self._refresh_ns:
                self.gauge.refresh(logic_pid)
                self._refresh_ns = now_ns + REFRESH_NS
            previous_usage, self.usage = self.usage, self.gauge.read(logic_pid)
        # The logic process is probably gone, and the supervisor is about to restart everything.
        except OSError:
            return
        grown_bytes = 0
        if previous_usage.limit_bytes:  # Otherwise this is the first measurement.
            grown_bytes = self.usage.logic_bytes - previous_usage.logic_bytes
        # If logic has shrunk, it has probably returned holes to the kernel, so subtract them. But
        # not right after a search: logic has then measured its holes after returning that memory.
        returned_bytes = 0 if self._has_just_searched else max(0, -grown_bytes)
        self._reusable_bytes = max(0, self._reusable_bytes - returned_bytes)
        self._has_just_searched = False
        self._note_events(grown_bytes)
        # Only a leader learns the growth per command, and only while it accepts all commands.
        if commands is not None:
            self._grown_bytes += max(0, grown_bytes)
            if not self.refusal and commands > self._commands:
                self._note_growth(commands - self._commands)
            self._commands = commands
        is_refusing_leader = bool(self.refusal) and commands is not None
        if not is_refusing_leader:
            self._settled_index = last_index
        # While logic may still be applying entries from before the refusal, keep moving the
        # baseline from which growth during the refusal is measured.
        is_settling = not is_refusing_leader or self._applied_index < self._settled_index
        # If no entry that fires timers was pending, timers cannot have caused this growth.
        if self.timers_index <= self._applied_index:
            self._excused_bytes = max(0, self._excused_bytes + grown_bytes)
        self._applied_index = applied_index
        self._decide(now_ns, is_settling=is_settling)
        self._ask_logic(now_ns, applied_index)

    def measured(self, reusable_bytes: int, took_ns: int, *, is_after_search: bool = False) -> None:
        """Take logic's measurement of its holes, which has cost it `took_ns`. The next poll uses
        it."""
        if is_after_search:
            self._awaits_search, self._has_just_searched = False, True
        self._reusable_bytes, self._pause_ns = reusable_bytes, ASK_TIME_SHARE * took_ns

    def _note_events(self, grown_bytes: int) -> None:
        """Subtract new events from the reusable memory, unless they have made the logic process
        grow.

        Such events must have filled holes. They could fill all holes before logic next measures
        them.
        """
        assert self.running is not None
        previous_event_bytes, self._event_bytes = self._event_bytes, self.running.words[EVENT_BYTES]
        new_event_bytes = self._event_bytes - previous_event_bytes
        filled_bytes = max(0, new_event_bytes - max(0, grown_bytes))
        self._reusable_bytes = max(0, self._reusable_bytes - filled_bytes)

    def _event_figures(self) -> tuple[int, int]:
        """Return the room that is set aside for more events, and the size of the events beyond that
        room."""
        assert self.running is not None
        event_bytes = self.running.words[EVENT_BYTES]
        if not self.running.words[MAY_ARCHIVE]:  # No command that frees memory can emit events.
            return 0, 0
        events_room = max(0, EVENTS_KEPT_BYTES - event_bytes)
        outputs_room = max(0, OUTPUTS_KEPT_BYTES - event_bytes)
        set_aside = events_room + outputs_room
        return set_aside, max(0, event_bytes - EVENTS_KEPT_BYTES)

    def _note_growth(self, commands: int) -> None:
        """Update the assumed growth per command, after logic has applied `commands` more."""
        self._grown_commands += commands
        # Scale both sums down, so that their ratio is an average over the recent commands.
        if self._grown_commands > RECENT_COMMANDS:
            self._grown_bytes = self._grown_bytes * RECENT_COMMANDS // self._grown_commands
            self._grown_commands = RECENT_COMMANDS
        half_life = HALF_LIFE_COMMANDS if self._peak_bytes <= FIRST_GUESS_BYTES else RECENT_COMMANDS
        faded_bytes = self._peak_bytes * 0.5 ** (commands / half_life)
        self._peak_bytes = max(faded_bytes, self._grown_bytes / self._grown_commands)

    def _decide(self, now_ns: int, *, is_settling: bool) -> None:
        """Begin or end a refusal, and decide whether timers and posts wait.

        There are two reasons to refuse: too much is in use, or what is taken has reached the
        ceiling (`_update_ceiling`). `is_settling` says that growth does not count against timers
        and posts yet. All sizes here are in bytes, and `logic` is the logic process's part of what
        is taken.
        """
        taken, logic, limit, source = self.usage
        thresholds = Thresholds.of(limit)
        set_aside, unexported = self._event_figures()
        taken += set_aside
        holes = min(self._reusable_bytes, logic)
        in_use = taken - holes
        logic_in_use = logic - holes
        margin = self._margin_bytes(thresholds)
        if is_settling:
            self._grown_max_bytes = logic_in_use + thresholds.step
            self._excused_bytes = 0
        ceiling = self._update_ceiling(thresholds, taken, in_use, margin)
        amounts = f"{usage_text(in_use, limit)} in use, by {source}"
        self.waits_for_export = unexported > thresholds.step and taken >= thresholds.taken_max
        if self.waits_for_export:
            self._export_lag_ns = now_ns
        has_exporter_lagged = now_ns - self._export_lag_ns < CAUGHT_UP_NS
        remedy = self._remedy(thresholds)
        if in_use >= thresholds.full - margin:
            self._refuse(f"Memory is full: {amounts}. {remedy}", in_use)
        elif taken >= ceiling or has_exporter_lagged:
            fragmented = (
                f"{usage_text(taken, limit)} taken, by {source}, and the freed parts are too "
                "fragmented to reuse"
            )
            reason = f"Memory is full: {fragmented}. {remedy} A restart removes the fragmentation."
            self._refuse(reason, in_use)
        elif self.refusal:
            if self._has_refused:
                self.report({"warning": "There is room in memory again; commands are accepted."})
            self.refusal, self._has_refused = "", False
        # The excess is how far logic has grown during the refusal, beyond the one step that is
        # allowed. Posts wait for any excess, and timers only for what they may have caused.
        excess_bytes = logic_in_use - self._grown_max_bytes
        is_dire = in_use >= thresholds.last_resort or self._has_event_backlog(thresholds)
        self.posts_wait = bool(self.refusal) and (is_dire or excess_bytes > 0)
        self.timers_wait = bool(self.refusal) and (is_dire or excess_bytes > self._excused_bytes)
        room_bytes = thresholds.step if self.refusal else ceiling - taken
        self._pace(room_bytes)
        self._publish(in_use, logic_in_use, amounts)
        self.counters.counters["memory_growth_bytes"].set(self._growth.measure(now_ns, logic))

    def _update_ceiling(self, thresholds: Thresholds, taken: int, in_use: int, margin: int) -> int:
        """Return how much may be taken before commands are refused.

        That is normally `taken_max`. But deleting actors often only makes holes, and does not lower
        what is taken, so the refusal would never end. After deletions the ceiling therefore rises
        by a step at a time, up to `last_resort`.
        """
        if taken < thresholds.taken_max and not self.refusal:
            self._allowed_bytes = 0
        if self.refusal:
            self._full_at_bytes = max(self._full_at_bytes, in_use)
            has_shrunk = in_use <= self._full_at_bytes - margin
            is_below_full = in_use < thresholds.full - margin
            # Enough has been deleted to end the refusal, even if the kernel's figure has not
            # fallen. Allow one more step of growth, to see whether new objects fit the holes.
            if is_below_full and (taken < thresholds.taken_max or has_shrunk):
                self._allowed_bytes = taken + thresholds.step
        return max(thresholds.taken_max, min(self._allowed_bytes, thresholds.last_resort))

    def _margin_bytes(self, thresholds: Thresholds) -> int:
        """Return by how much the usage must fall to end the refusal.

        Once commands have been refused, that is the full margin. During the initial search for
        garbage, a step is enough: it keeps the next command from starting another search.
        """
        if not self.refusal:
            return 0
        return thresholds.margin if self._has_refused else thresholds.step

    def _has_event_backlog(self, thresholds: Thresholds) -> bool:
        assert self.running is not None
        return self.running.words[EVENT_BYTES] > EVENTS_KEPT_BYTES + thresholds.step

    def _remedy(self, thresholds: Thresholds) -> str:
        """Say how to free memory, naming the pending events and effects if there are many."""
        assert self.running is not None
        event_bytes, owed_count = self.running.words[EVENT_BYTES], self.running.words[OWED_COUNT]
        causes: list[str] = []
        if self._has_event_backlog(thresholds):
            size = f"{event_bytes >> 20:,} MiB"
            causes.append(f"{size} of events wait for an exporter: see `leftfold streams`.")
        if owed_count >= OWED_COUNT_NAMED:
            causes.append(
                f"{owed_count:,} effects, results and timers wait for a worker or a retry: see "
                "`leftfold effects` and `leftfold parked`."
            )
        return " ".join([*causes, EXPORT_REMEDY if self.waits_for_export else REMEDY])

    def _pace(self, room_bytes: int) -> None:
        """Set how much work may run before the next measurement, so that it fills at most half of
        `room_bytes`."""
        per_command = 1 + int(self._peak_bytes)
        is_tight = room_bytes < min(BURST_BYTES, BURST_COMMANDS * per_command)
        self.is_paced = is_tight or bool(self.refusal)
        awaits_search = bool(self.refusal) and not self._has_refused
        self.commands_max = 0 if awaits_search else max(1, room_bytes // (2 * per_command))
        self.work_ns_max = room_bytes // (2 * FILL_BYTES_PER_NS)

    def _refuse(self, reason: str, in_use_bytes: int) -> None:
        """Begin or continue a refusal. It is reported only once the search for garbage has
        ended."""
        if not self.refusal:
            self._full_at_bytes, self._allowed_bytes = in_use_bytes, 0
            # Archiving an actor may take far more than the commands that have filled it.
            self._peak_bytes = max(self._peak_bytes, FIRST_GUESS_BYTES)
            self._needs_search = True
        # The search of an earlier refusal may miss newer garbage, so its end is awaited first.
        if self._needs_search and not self._awaits_search:
            self._awaits_search = self.apply.write(ASK_MEMORY_AFTER_SEARCH)
            self._needs_search = not self._awaits_search
        if not (self._has_refused or self._needs_search or self._awaits_search):
            self._has_refused = True
            self.report({"warning": f"{reason} Until then, the leader refuses most commands."})
        self.refusal = reason

    def _publish(self, in_use_bytes: int, logic_bytes: int, amounts: str) -> None:
        """Update the metrics and the figures that logic reads, and warn if memory has become
        shorter."""
        limit, counters = self.usage.limit_bytes, self.counters.counters
        counters["memory_in_use_bytes"].set(in_use_bytes)
        counters["memory_state_bytes"].set(logic_bytes)
        counters["memory_limit_bytes"].set(limit)
        counters["memory_full"].set(self._has_refused)
        assert self.running is not None
        full_bytes = max(1, Thresholds.of(limit).full)
        self.running.words[MEMORY_PERCENT] = 100 * max(0, in_use_bytes) // full_bytes
        # Tell logic how large it may grow. The value 1 means that commands are refused, since 0
        # would mean "not known yet".
        other_bytes = in_use_bytes - logic_bytes
        logic_bytes_max = 0 if self.refusal else full_bytes - other_bytes
        self.running.words[LOGIC_BYTES_MAX] = max(1, logic_bytes_max)
        level = level_of(in_use_bytes, logic_bytes, limit)
        if level > self.level and not self.refusal:
            remedy = self._remedy(Thresholds.of(limit))
            self.report({"warning": f"Memory is short: {amounts}. {WARNINGS[level]} {remedy}"})
        # A warning is repeated only after usage has fallen well below its threshold.
        cautious_level = level_of(in_use_bytes, logic_bytes, 0.9 * limit)
        self.level = max(level, min(self.level, cautious_level))

    def _ask_logic(self, now_ns: int, applied_index: int) -> None:
        """Ask logic to measure its holes, if memory is short and logic has applied entries since
        the last measurement."""
        taken, logic, limit, _ = self.usage
        if level_of(taken, logic, limit) == ROOMY:
            self._reusable_bytes = 0
            return
        asked_ns, asked_index = self._asked
        reserve = limit - Thresholds.of(limit).full
        set_aside, _ = self._event_figures()
        is_urgent = taken + set_aside >= limit - 2 * reserve
        if self._pause_ns is None or applied_index == asked_index:
            return  # The last request is unanswered, or nothing has changed since.
        interval_ns = max(self._pause_ns, ASK_SOON_NS if is_urgent else ASK_RARELY_NS)
        if now_ns - asked_ns < interval_ns:
            return
        if self.apply.write(ASK_MEMORY):
            self._asked, self._pause_ns = (now_ns, applied_index), None
