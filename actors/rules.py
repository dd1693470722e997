"""leftfold's own rules: what a command is answered, and what is kept, beside the application's code.

They are replicated state, as the application's code is: replicas that follow different rules come to
different states. So the log says which rules apply (build_record.py), and each entry is folded by
those of its time, by every later release. New rules begin at one entry, once all voters know them.

Whoever changes an answer, a text of a refusal, a limit or a digest adds a rule here, and asks for it
where the behaviour differs: `if self._rules >= UNKNOWN_FIELDS_REFUSED`. What was goes on to apply to
older logs.

Which classes are accepted is no such rule. But a log may need classes that a later release refuses,
so these refusals do not apply to code that comes from a log (`code_of_a_log`).
"""

from collections.abc import Generator
from contextlib import contextmanager

FIRST = 1
"""As in c87f290."""
UNKNOWN_FIELDS_REFUSED = 2
"""A command with a field that its class lacks is refused; before, it was carried out without it."""
DEFAULTS_COPIED = 3
"""Each object has a copy of a default such as `{}`; before, all objects of a class shared it."""
FIELDS_CHECKED = 3
"""A handler that leaves a value in its actor's fields that no snapshot can hold has failed; before,
there were no snapshots from then on."""
TIMERS_REFUSED = 3
"""A command that finds no room for its timer is refused; before, its actor was set aside."""
DIFFERENCES_SETTLED = 3
"""An actor for which replicas came to different results is quarantined by an entry of the log; before,
replicas stopped. And a new build gets quarantined actors back (machine/quarantines.py)."""
CALLERS_KNOWN = 3
"""A session that is opened for a caller has one; before, nobody had."""
ANY_INTEGER = 3
"""Messages and replies may hold integers beyond 64 bits (integers.py)."""
SYSTEM_REQUESTS = 4
"""The machine answers workers, exporters and importers (system_requests.py); before, no actor took
their commands."""
FLOATS_PORTABLE = 5
"""`**` and `math` in a method are computed by portable_math.py; before, by the C library."""
CALLS_CHECKED = 5
"""A handler that reaches the clock, randomness, threads, I/O or the environment has failed
(machine/handler_calls.py), and so has one that leaves a wrong value where machine/nested_values.py
looks. The build with which a cluster comes to this rule goes on without it."""
SHARED_LIMITS_REFUSED = 5
"""A command that finds no room for a timer or a hold is refused wherever it does, and there is a
reserve (machine/shared_limits.py); before, only for a timer that its own actor's class names."""
FAILED_STATE_KEPT = 5
"""An actor that fails with a value such as a tuple for a list keeps what comes back from its bytes;
before, its state was lost."""
NEWEST = CALLS_CHECKED
"""The rules that this release knows are FIRST to NEWEST."""


class Definitions:
    """Whether classes that older releases accepted may be refused now."""

    are_checked = True


@contextmanager
def code_of_a_log() -> Generator[None]:
    """Accept, while a module is imported, what the release that wrote the log accepted."""
    before, Definitions.are_checked = Definitions.are_checked, False
    try:
        yield
    finally:
        Definitions.are_checked = before
