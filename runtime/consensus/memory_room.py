"""Decides when memory is full, so that a leader refuses commands before they enter the log
(memory_refusal.py). No handler may decide that, since memory use differs between replicas. Nor does
the leader hand over: the others hold the same state.

The last tenth of the limit, up to RESERVE_BYTES_MAX, is a reserve for queries, timers and the
commands that free memory. Memory is full when what is *in use* reaches the reserve. That is the
kernel's figure less what logic has freed and can reuse (runtime/logic/reusable_memory.py). Freed
memory may be of the wrong size, though, so memory is also full when the kernel's figure takes half of
the reserve.

Memory is measured at each housekeeping. If the growth per command could use up the room
between two of those, the leader is *paced*: it measures before each entry, and takes no more commands
than will fit. Otherwise this costs a command nothing.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field

from ...shm import Counters, Producer
from ..protocol.memory_slots import ASK_MEMORY
from ..replica.memory_use import GIB, MemoryGauge, Usage, usage_text
from ..replica.running_command import PID, RunningCommand

RESERVE_SHARE, RESERVE_BYTES_MAX = 10, 2 * GIB
WARNING_SHARE = 0.8
REFRESH_NS = 2_000_000_000
ASK_SOON_NS, ASK_RARELY_NS = 400_000_000, 60_000_000_000
ASK_TIME_SHARE = 50
"""Logic spends at most 1/N of its time measuring."""
BURST_COMMANDS, BURST_BYTES = 200_000, 2 * GIB
"""About the most that logic applies, or allocates, between two housekeepings."""
FIRST_GUESS_BYTES, RECENT_COMMANDS = 256 * 1024, 2048
"""The growth per command that is assumed at first, and over how many commands it is averaged."""
HALF_LIFE_COMMANDS = 50_000
"""The highest such average is forgotten slowly: commands that fill holes show no growth, until the
holes are gone. One above the first guess goes sooner, since it would hold the leader back too much."""

ROOMY, NO_ROOM_TO_DOUBLE, NEARLY_FULL = range(3)
WARNINGS = {
    NO_ROOM_TO_DOUBLE: "An upgrade or a snapshot, which can double the state, may not fit.",
    NEARLY_FULL: "Near the limit, commands will be refused.",
}
REMEDY = "Delete actors, or give every replica more memory."


def level_of(in_use_bytes: int, logic_bytes: int, limit_bytes: float) -> int:
    """How short memory is. tools/metrics/alerts.yml has the same thresholds."""
    if in_use_bytes > WARNING_SHARE * limit_bytes:
        return NEARLY_FULL
    return NO_ROOM_TO_DOUBLE if in_use_bytes + logic_bytes > limit_bytes else ROOMY


@define(eq=False)
class MemoryRoom:
    """See the module docstring."""

    gauge: MemoryGauge
    running: RunningCommand | None
    """None where no logic process runs, as in tests."""
    apply: Producer
    counters: Counters
    report: Callable[[dict[str, Any]], None]
    refusal: str = field(default="", init=False)
    """Why commands are refused; empty while there is room."""
    is_paced: bool = field(default=False, init=False)
    commands_max: int = field(default=0, init=False)
    """While paced: how many commands may be unapplied."""
    usage: Usage = field(default=Usage(0, 0, 0, ""), init=False)
    _reusable_bytes: int = field(default=0, init=False)
    _allowed_bytes: int = field(default=0, init=False)
    """What the kernel's figure may reach, if deleting has lifted a refusal without lowering it."""
    _full_at_bytes: int = field(default=0, init=False)
    """The most that was in use during this refusal."""
    _peak_bytes: float = field(default=FIRST_GUESS_BYTES, init=False)
    _grown_bytes: int = field(default=0, init=False)
    _grown_commands: int = field(default=16, init=False)
    _commands: int = field(default=0, init=False)
    _level: int = field(default=ROOMY, init=False)
    _refresh_ns: int = field(default=0, init=False)
    _asked: tuple[int, int] = field(default=(-ASK_RARELY_NS, -1), init=False)
    """When logic was last asked, and the entry that it had applied."""
    _pause_ns: int | None = field(default=0, init=False)
    """The least time between two questions; None while one is unanswered."""

    def poll(self, now_ns: int, applied_index: int, commands: int | None) -> None:
        """Measure. `commands` counts those that this replica has proposed and applied; it is None
        unless the replica serves as the leader."""
        logic = 0 if self.running is None else self.running.words[PID]
        if not logic:
            return
        try:
            if now_ns >= self._refresh_ns:
                self.gauge.refresh(logic)
                self._refresh_ns = now_ns + REFRESH_NS
            before, self.usage = self.usage, self.gauge.read(logic)
        except OSError:  # The supervisor is about to restart everything.
            return
        grown_bytes = self.usage.logic_bytes - before.logic_bytes if before.limit_bytes else 0
        # What logic has returned to the kernel was probably among the reusable memory.
        self._reusable_bytes = max(0, self._reusable_bytes + min(0, grown_bytes))
        if commands is not None:
            self._grown_bytes += max(0, grown_bytes)
            if not self.refusal and commands > self._commands:
                self._note_growth(commands - self._commands)
            self._commands = commands
        self._decide()
        self._ask_logic(now_ns, applied_index)

    def measured(self, reusable_bytes: int, took_ns: int) -> None:
        """Take logic's answer, which the next poll uses."""
        self._reusable_bytes, self._pause_ns = reusable_bytes, ASK_TIME_SHARE * took_ns

    @property
    def _reserve_bytes(self) -> int:
        return min(self.usage.limit_bytes // RESERVE_SHARE, RESERVE_BYTES_MAX)

    def _note_growth(self, commands: int) -> None:
        self._grown_commands += commands
        if self._grown_commands > RECENT_COMMANDS:
            self._grown_bytes = self._grown_bytes * RECENT_COMMANDS // self._grown_commands
            self._grown_commands = RECENT_COMMANDS
        half_life = HALF_LIFE_COMMANDS if self._peak_bytes <= FIRST_GUESS_BYTES else RECENT_COMMANDS
        faded_bytes = self._peak_bytes * 0.5 ** (commands / half_life)
        self._peak_bytes = max(faded_bytes, self._grown_bytes / self._grown_commands)

    def _decide(self) -> None:
        used, logic, limit, source = self.usage
        reserve, reusable = self._reserve_bytes, min(self._reusable_bytes, logic)
        in_use, usual_ceiling = used - reusable, limit - reserve // 2
        if used < usual_ceiling and not self.refusal:
            self._allowed_bytes = 0
        if self.refusal:
            self._full_at_bytes = max(self._full_at_bytes, in_use)
            has_shrunk = in_use <= self._full_at_bytes - reserve // 4
            if in_use < limit - reserve - reserve // 4 and (used < usual_ceiling or has_shrunk):
                self._allowed_bytes = min(used + reserve // 10, limit - reserve // 5)
        ceiling = max(usual_ceiling, min(self._allowed_bytes, limit - reserve // 5))
        margin = reserve // 4 if self.refusal else 0
        amounts = f"{usage_text(in_use, limit)} in use, by {source}"
        if in_use >= limit - reserve - margin:
            self._refuse(f"Memory is full: {amounts}. {REMEDY}", in_use)
        elif used >= ceiling:
            holes = f"{usage_text(used, limit)} taken, by {source}, with holes that do not fit"
            self._refuse(f"Memory is full: {holes}. {REMEDY} A restart closes the holes.", in_use)
        elif self.refusal:
            self.refusal = ""
            self.report({"warning": "There is room in memory again; commands are accepted."})
        room, per_command = ceiling - used, 1 + int(self._peak_bytes)
        self.is_paced = not self.refusal and room < min(BURST_BYTES, BURST_COMMANDS * per_command)
        self.commands_max = max(1, room // (2 * per_command))
        self._publish(in_use, logic - reusable, amounts)

    def _refuse(self, reason: str, in_use_bytes: int) -> None:
        if not self.refusal:
            self._full_at_bytes, self._allowed_bytes = in_use_bytes, 0
            self.report({"warning": f"{reason} Until then, the leader refuses most commands."})
        self.refusal = reason

    def _publish(self, in_use_bytes: int, logic_bytes: int, amounts: str) -> None:
        limit, counters = self.usage.limit_bytes, self.counters.counters
        counters["memory_in_use_bytes"].set(in_use_bytes)
        counters["memory_state_bytes"].set(logic_bytes)
        counters["memory_limit_bytes"].set(limit)
        counters["memory_full"].set(bool(self.refusal))
        level = level_of(in_use_bytes, logic_bytes, limit)
        if level > self._level and not self.refusal:
            self.report({"warning": f"Memory is short: {amounts}. {WARNINGS[level]} {REMEDY}"})
        # A warning is repeated only after usage has fallen well below its threshold.
        self._level = max(level, min(self._level, level_of(in_use_bytes, logic_bytes, 0.9 * limit)))

    def _ask_logic(self, now_ns: int, applied_index: int) -> None:
        used, logic, limit, _ = self.usage
        if level_of(used, logic, limit) == ROOMY:
            self._reusable_bytes = 0
            return
        asked_ns, asked_index = self._asked
        is_urgent = used >= limit - 2 * self._reserve_bytes
        if (
            self._pause_ns is not None
            and applied_index != asked_index
            and now_ns - asked_ns
            >= max(self._pause_ns, ASK_SOON_NS if is_urgent else ASK_RARELY_NS)
            and self.apply.write(ASK_MEMORY)
        ):
            self._asked, self._pause_ns = (now_ns, applied_index), None
