"""`make fuzz`: coverage-guided fuzzers for leftfold's parsers, under the sanitizers.

    __main__.py     builds leftfold, runs each target in turn, and prints the results
    engine.py       runs one target under libFuzzer
    mutations.py    runs all targets on random changes of their seeds, without an engine
    sample_app.py   the app whose messages and state are the seeds

Each other file is a target, which has two functions. `seeds()` returns valid inputs that leftfold
has written. The context manager `checker()` yields a function that takes any bytes, and raises an
exception only for a bug. Targets do not need the engine, so ordinary tests can call them.
"""

from attrs import frozen

INPUTS_PER_CHECKER = 500
"""A gateway or a machine takes too long to make for each input, and would grow if it were kept."""


@frozen
class Target:
    """What the engine must know of a target before it imports it."""

    modules: tuple[str, ...] = ()
    """The Python below `leftfold` whose coverage guides the search. That of C always does."""
    msgpack_at: int | None = None
    """Where the msgpack of an input begins, if it has any."""


TARGETS = {
    "frames": Target(("actors.machine.requests",)),
    "resp": Target(("actors.cache",)),
    "peers": Target(("runtime.gateway.peers", "runtime.protocol")),
    "codec": Target(msgpack_at=1),
    "timers": Target(msgpack_at=0),
    "snapshots": Target(("actors.snapshot", "actors.machine_state"), msgpack_at=1),
    "journal": Target(("runtime.journal",)),
    "fix": Target(("runtime.fix", "actors.fix")),
    "fix_fields": Target(),
    "client": Target(("runtime.client", "runtime.protocol", "actors.rejections")),
    "http_requests": Target(("runtime.web.http.request_reader", "runtime.web.wire.http_messages")),
    "tables": Target(
        ("tools.input_files", "tools.corrections", "actors.machine.requests.cell_values")
    ),
}
