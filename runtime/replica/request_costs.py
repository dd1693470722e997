"""Python's interface to the table of what requests cost: see request_costs.h.

*Logic* is the process that applies committed log entries to the actors. *Consensus* is the process
that runs Raft. Logic measures the requests, and consensus admits them by those costs. The same
memory holds logic's forecast of the app's timers (timer_outlook.h).
"""

from typing import Final

from .._native import ffi, lib


class RequestCosts:
    """The table, in memory that logic and consensus share."""

    def __init__(self, memory: memoryview) -> None:
        assert len(memory) >= ffi.sizeof("struct request_costs")
        # Keep only the view, and release its buffer. CPython crashes if it collects a view whose
        # buffer is still held.
        self._memory = memory
        with ffi.from_buffer(memory) as buffer:
            self.table: Final = ffi.cast("struct request_costs *", buffer)

    def begin(self, now_ns: int) -> None:
        """Record that logic begins an entry of commands, or a run of queries."""
        lib.request_costs_begin(self.table, now_ns)

    def applied(self, index: int, body: memoryview, began_ns: int, now_ns: int) -> None:
        """Record that logic has applied an entry of commands."""
        with ffi.from_buffer("uint8_t[]", body) as run:
            lib.request_costs_applied(self.table, index, run, len(body), began_ns, now_ns)

    def answered(self, queries: memoryview, began_ns: int, now_ns: int) -> None:
        """Record that logic has answered a run of queries."""
        with ffi.from_buffer("uint8_t[]", queries) as run:
            lib.request_costs_answered(self.table, run, len(queries), began_ns, now_ns)

    def own_turn(self, began_ns: int, now_ns: int) -> None:
        """Record that logic has fired timers, or applied a batch of jobs."""
        lib.request_costs_own_turn(self.table, began_ns, now_ns)

    def set_outlook(self, deadlines_ns: tuple[int, int, int, int]) -> None:
        """Publish the timers' deadlines after logic has applied an entry (timer_outlook.h)."""
        lib.request_costs_set_outlook(self.table, ffi.new("struct timer_deadlines *", deadlines_ns))

    def set_fill_time(self, fill_ns: int) -> None:
        """Publish the rate at which timers fall due, after logic has fired some
        (timer_outlook.h)."""
        self.table.timers.fill_ns = fill_ns

    def set_busiest_timer(self, name: str) -> None:
        """Publish the method that most of the fired timers have called."""
        self.table.timers.busiest = name.encode()[: lib.METHOD_NAME_BYTES - 1]

    def set_timer_options(
        self, *, has_timers: bool, wait_ns: int | None, exempt_ids: list[int]
    ) -> None:
        """Set the fields of timer_outlook.h that depend on the build, after logic has loaded a new
        one."""
        timers = self.table.timers
        padded_ids = exempt_ids + [0] * lib.EXEMPT_MESSAGES_MAX
        timers.exempt_ids = padded_ids[: lib.EXEMPT_MESSAGES_MAX]
        timers.wait_ns = lib.WAIT_NOT_SET if wait_ns is None else wait_ns
        timers.has_timers = has_timers
