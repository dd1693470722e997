"""The sources of nondeterminism, and what a handler should use in place of each.

Two checks give this advice: handler_code.py when a class is defined, and handler_calls.py while a
handler runs. The latter puts it into replies, so it is replicated state: changing its wording
requires a new rule (protocol/rules.py).
"""

from typing import NamedTuple


class Hazard(NamedTuple):
    """Something that differs between replicas."""

    name: str
    remedy: str
    may_be_cached: bool = False
    """Whether code often reads this only once and caches the result. Libraries and functions that
    may cache are then allowed to read it (handler_calls.py)."""


CLOCK = Hazard("the clock", "use context.time_ns")
CALENDAR_REMEDY = "use context.now"
"""The remedy for reading the clock of `datetime`, wherever the text is not replicated."""
RANDOMNESS = Hazard(
    "randomness", "use context.uuid() or context.secure_rng, or context.rng if it is no secret"
)
SECRETS_REMEDY = (
    "use context.rng or uuid.uuid4(), which clients cannot predict. Whoever can read a replica's "
    "directory or a backup can compute their values, so make a long-lived key in a client"
)
"""The remedy for `secrets` and `os.urandom`, wherever the text is not replicated."""
RANDOMNESS_BEFORE_13 = RANDOMNESS._replace(remedy="use context.rng or context.uuid()")
"""The wording that replies had before cluster version 13."""
SHARED_GENERATOR = Hazard(
    "the state of the module `random`", "for repeatable numbers, create a random.Random(seed)"
)
UNSEEDED_GENERATOR = Hazard(
    "a generator that outlives its commands",
    "use the functions of `random`, or seed the generator in each command",
)
HOOK_REMEDY = "a hook runs again, so use a field's default_factory, or do it in the handler"
QUERY_REMEDY = "a query cannot draw for a command, so make it a method without a decorator"
UUID_REMEDY = "for an id, use uuid.uuid4() or context.uuid()"
THREADS = Hazard("a thread", "for later work use context.set_timer")
OUTSIDE = Hazard("I/O", "start an effect, or send the data in the command")
READING = OUTSIDE._replace(may_be_cached=True)
ENVIRONMENT = Hazard("the environment", "use a setting, or send the value in the command", True)
