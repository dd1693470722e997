"""Finds the queries that a release makes fail. Queries are not in the log, so a replay cannot show
that.

Each query that needs no argument runs on the oldest and the newest actors of its class, before the
new build is activated and after that. Its *guard*, the `allow=` function that checks the caller, is
skipped. The queries run in a fork, so whatever they do leaves the rest of the upgrade check as it
was.
"""

import os
import signal
from collections.abc import Iterator
from functools import partial
from itertools import islice

import msgspec
from attrs import Factory, define

from ....actors.codec.json_values import STATE, to_plain
from ....actors.machine.execution import Executor
from ....actors.machine.machine import Machine
from ....actors.protocol.plain_text import one_line
from ....actors.protocol.rejection import reason_in
from ....actors.protocol.slot_layout import Status
from ....actors.schema.routes import Route, encode_body
from ....runtime.logic.invariant_check import TEXT_MAX
from ....runtime.logic.muting import muted
from .worker import fork

ACTORS_AT_EACH_END = 10
BUDGET_S = 0.5
"""The CPU time for all runs of one query under one build."""
NAMES_SHOWN_MAX = 10

Outcomes = dict[int, dict[bytes, str]]
"""Each query's error, or an empty string for an answer, by the query's id and the actor's key."""
Keys = dict[int, list[bytes]]
"""The keys of the actors to ask, by the id of the query."""
_decode_report = msgspec.json.Decoder(tuple[int, list[tuple[bytes, str]]]).decode


@define
class QueryTrial:
    """The result, for the queries that both builds have."""

    failures: list[str] = Factory(list[str])
    """A sentence for each query that fails after the release, on an actor for which it worked
    before."""
    untried: list[str] = Factory(list[str])
    """The names of the queries that could not be compared on any actor."""

    def not_tried(self) -> Iterator[str]:
        """Yield what the trial has left out, with the reason."""
        if self.untried:
            names = ", ".join(self.untried[:NAMES_SHOWN_MAX])
            more = len(self.untried) - NAMES_SHOWN_MAX
            others = f" and {more:,} more" if more > 0 else ""
            yield f"the queries that need arguments, or have no answer to compare: {names}{others}"


def try_active_build(machine: Machine) -> Outcomes:
    """Run the queries before the activation. The result has an item for every query, even for one
    that could not run."""
    routes = machine.app.queries.items()
    return _in_forks(machine, {id: _sample_for(route, machine) for id, route in routes})


def try_new_build(machine: Machine, before: Outcomes) -> QueryTrial:
    """Repeat, after the activation, the queries that had an answer."""
    routes = {id: route for id, route in machine.app.queries.items() if id in before}
    answered = {id: [key for key, error in before[id].items() if not error] for id in routes}
    after = _in_forks(machine, answered)
    trial = QueryTrial()
    for id, route in routes.items():
        if not after[id]:
            trial.untried.append(route.method.name)
        elif errors := {key: error for key, error in after[id].items() if error}:
            trial.failures.append(_sentence_for(route, errors, len(after[id])))
    return trial


def _sentence_for(route: Route, errors: dict[bytes, str], tried_count: int) -> str:
    key, error = next(iter(errors.items()))
    where = ""
    if not route.actor.is_keyless:
        example = to_plain(route.actor.decode_key(key), STATE)
        where = f" for {len(errors)} of {tried_count} sampled actors, such as {example!r}"
    return f"The query {route.method.name} would begin to fail{where}: {error}"


def _sample_for(route: Route, machine: Machine) -> list[bytes]:
    if route.actor.is_keyless:
        return [b""]
    actors = machine.state.actors[route.actor.id]
    oldest = islice(actors, ACTORS_AT_EACH_END)
    newest = islice(reversed(actors), ACTORS_AT_EACH_END)
    return [*dict.fromkeys((*oldest, *newest))]  # With few actors, the two overlap.


def _in_forks(machine: Machine, keys: Keys) -> Outcomes:
    """Run the queries for these keys in a fork. A query that runs out of time, or crashes, ends the
    fork, and another fork then runs the remaining queries."""
    outcomes: Outcomes = {id: {} for id in keys}
    waiting = {id: sample for id, sample in keys.items() if sample}
    while waiting:
        reading, writing = os.pipe()
        process = fork(partial(_write_outcomes, machine, waiting, writing))
        os.close(writing)
        with open(reading, "rb") as file:
            reports = [*map(_decode_report, file)]
        process.wait()
        if not reports:  # The fork has not come as far as the first query.
            break
        for id, found in reports:
            waiting.pop(id, None)
            outcomes[id].update(found)
    return outcomes


def _write_outcomes(machine: Machine, keys: Keys, pipe: int) -> int:
    """Run the queries in a fork, and write reports to the pipe as JSON lines.

    A report is (id of the query, a list of (key, error)). Each query begins with an empty report.
    So if that query ends the fork, `_in_forks` knows not to try it again.
    """
    signal.signal(signal.SIGVTALRM, signal.SIG_DFL)  # Running out of time then kills the fork.
    executor = machine.renew_executor(indexes=machine.indexes)
    executor.begin_entry(machine.state.index, machine.state.time_ns)
    with open(pipe, "wb", buffering=0) as file, muted():
        for id, sample in keys.items():
            signal.setitimer(signal.ITIMER_VIRTUAL, BUDGET_S)
            file.write(msgspec.json.encode((id, [])) + b"\n")
            file.writelines(
                msgspec.json.encode((id, [outcome])) + b"\n"
                for outcome in _run(executor, machine.app.queries[id], sample)
            )
    return 0


def _run(executor: Executor, route: Route, keys: list[bytes]) -> Iterator[tuple[bytes, str]]:
    """Run a query for each key, and yield the key with the error, or with "" for an answer. Yield
    nothing if the machine refuses the request itself, as it does for a missing argument."""
    id, version, body = route.message_id, route.versions.current, encode_body({})
    for key in keys:
        # Most queries expect the actor's owner as their caller, so the key serves as the caller's
        # name.
        caller = "someone" if route.actor.is_keyless else str(route.actor.decode_key(key))
        status, _, answer = executor.run_query(id, version, key, body, caller, is_admitted=True)
        if status == Status.OK:
            yield key, ""
        elif status == Status.FAILED:
            yield key, one_line(reason_in(answer))[:TEXT_MAX]
        elif status == Status.REJECTED:
            yield key, one_line(f"Rejected: {reason_in(answer)}")[:TEXT_MAX]
