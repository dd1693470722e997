"""Answers the queries of the console's page.

Most answers come from the *index*, an SQLite database of every step and every change of a field
(index_files.py). A *step* is one command, timer, result, upgrade or quarantine, and a parameter
`at` is the number of a step. The index lacks large values, traces, and the objects of a *graph*,
which is an actor with shared or undeclared objects. For those, a *checkpoint* replays the step
(checkpoints.py). A *path* is a list of field names and keys within an actor.

One `Queries` serves one request, and sees the index as it was at one moment.

The table `changes` has a row for each new value of a field. So a field's value after a step is that
of its last row up to the step. A value, often called `body` here, has three forms:

    msgpack   the field's value
    b""       the field does not exist
    None      the value is too large for the index

Three pseudo-fields are stored in the same way. EXISTS is not empty while the actor exists, TOUCHED
marks a step that reached the actor without changing a field, and GRAPH marks a graph.

A *grid* is the page's table of actors. A *visit* is the step that a job takes for one actor. A step
*touches* each actor that it may have changed. The parameter `actor` is the name of an actor type,
but the column `actor` of `changes` and `touches` is the `id` of one actor.

The public methods find steps (`locate`, `neighbor`), show actors (`actors`, `actor`, `change`),
list steps (`steps`, `visits`), and examine one step (`explain`, `pytest`). After them come the
sorting of grids, the requests to checkpoints, and the small readers of the index.
"""

import json
import sqlite3
import time
from bisect import bisect_right
from collections.abc import Callable
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from attrs import Factory, define

from ...actors.machine_state.timers import position_in
from ...runtime.errors import OperatorError
from ..history.log_position import parse_position
from . import checkpoints, jobs, values
from .index_files import EXISTS, GRAPH, TOUCHED
from .ordering import Sorted, by_value
from .values import ABSENT, Row

PAGE_ROWS = 100
SEARCH_S = 0.5
"""A search for a change reports how far it got after this long, and the page asks again."""
NS_PER_MS = 1_000_000
LARGE = "(large)"
STEP_COLUMNS = """
    step, entry, ordinal, time_ns, kind, message, actor, key, caller, status, body, outcome, via, result
"""
# SQL that leaves out the requests of leftfold's own programs.
OF_THE_APP = "kind != 'internal'"
# SQL that is true if the actor `listed` exists after step :at.
IS_ALIVE = """length((select value from changes where actor = listed.id and field = :exists
    and step <= :at order by step desc limit 1))"""
# SQL for the actor's field :order after step :at, as `by_value` takes it: the encoded value, 0 if
# it is too large, empty if the field is missing, and NULL if the actor does not exist.
VALUE = f"""coalesce(nullif((select coalesce(value, 0) from changes where actor = listed.id
    and field = :order and step <= :at order by step desc limit 1), x''), iif({IS_ALIVE}, x'', null))"""
FIRST_SORTED, SORTED_GROWTH = 4_096, 16
"""Only the start of a column's order is computed: at least FIRST_SORTED actors, and SORTED_GROWTH
times as many as the requested page needs.
"""
TOUCHES_MAX = 20_000
"""A cached order is corrected for another step only if the steps in between have fewer touches of
actors than this.
"""
GRIDS_MAX = 16


class Grid(NamedTuple):
    """Which actors the page lists, and in which order."""

    actor: str
    search: str
    order: str
    descending: bool


@define
class Queries:
    """The queries of one request. Each public method is a route of the API."""

    database: sqlite3.Connection
    work: Path
    orders: dict[Grid, Sorted] = Factory(dict[Grid, Sorted])
    """The cached orders of grids, which all requests to one index share."""

    def overview(self) -> Row:
        """The indexer's progress, the actor types, and the one with the most to show."""
        metadata = dict(self.database.execute("select name, value from metadata").fetchall())
        types = sorted({*self._types(), *self._column("select actor from fields")})
        steps = self._last_step()
        counts = self.counts(steps)["counts"]
        cells = {name: counts.get(name, 0) * len(self._field_names(name)) for name in types}
        largest = max(types, key=cells.__getitem__, default=None)
        return metadata | {"steps": steps, "types": types, "largest_type": largest}

    def locate(self, position: str = "", time_ms: int | None = None) -> Row:
        """The last step up to INDEX, INDEX.ORDINAL or a time."""
        if time_ms is not None:
            return {"step": self._step_at("time_ns", ((time_ms + 1) * NS_PER_MS - 1,))}
        index, ordinal = parse_position(position)
        # A position without an ordinal means the entry's last step, so use one above all others.
        wanted = index, (1 << 32 if ordinal is None else ordinal)
        return {"step": self._step_at("entry, ordinal", wanted)}

    def neighbor(self, step: int, forward: bool, internal: bool = False) -> Row:
        """The next step or the previous one, or else that end of the log."""
        comparison, order = (">", "asc") if forward else ("<", "desc")
        steps = self._column(
            f"select step from steps where step {comparison} ? and step <= ? "
            f"and (? or {OF_THE_APP}) order by step {order} limit 1",
            step,
            self._last_step(),
            internal,
        )
        if steps:
            return {"step": steps[0]}
        return {"step": self._last_step() if forward else 0}

    def counts(self, at: int) -> Row:
        """How many actors of each type exist after a step."""
        statement = (
            "select size from populations where actor = ? and step <= ? order by step desc limit 1"
        )
        sizes = {name: sum(self._column(statement, name, at)) for name in self._types()}
        return {"counts": {name: size for name, size in sizes.items() if size}}

    def actors(
        self,
        at: int,
        actor: str = "",
        search: str = "",
        skip: int = 0,
        order: str = "",
        descending: bool = False,
    ) -> Row:
        """The actors that exist after a step, by key or by the field `order`, with a preview of
        their state. For one type, each row also has a cell for each of `fields`."""
        grid = Grid(actor, search, order, descending)
        # Read one actor beyond the page, to learn whether there are more.
        start, end = max(0, skip), max(0, skip + PAGE_ROWS + 1)
        if order:
            ids = self._sorted(grid, min(at, self._last_step()), end)[start:end]
            by_id = "select id, actor, key from actors where id = ?"
            found = [self.database.execute(by_id, (id,)).fetchone() for id in ids]
        else:
            matches = self._listed(grid, at, "id, actor, key", f"where {IS_ALIVE}")
            found = [*islice(matches, start, end)]
        page = [(name, key, self._texts(id, name, at)) for id, name, key in found[:PAGE_ROWS]]
        # The index also knows the fields of other builds, so show only those that a row has.
        present = {label for _, _, texts in page for label in texts}
        names = [label for label in self._field_names(actor) if label in present]
        rows: list[Row] = []
        for name, key, texts in page:
            preview = ", ".join(f"{label}={text}" for label, text in texts.items())
            cells = {"cells": [*map(texts.get, names)]} if actor else {}
            rows.append({"actor": name, "key": key, "text": preview} | cells)
        return {"rows": rows, "more": len(found) > PAGE_ROWS, "fields": names}

    def actor(self, at: int, actor: str, key: str, path: list[str], search: str = "") -> Row:
        """A value of an actor after a step. What the actor's latest step changed is marked."""
        id = self._id(actor, key)
        touch = self._last_touch(id, actor, at)
        _, exists = self._field(id, EXISTS, at)
        if not exists:
            return {"exists": False, "rows": [], "size": 0, "step": None}
        old = self._fields(id, actor, max(0, touch - 1))
        new = self._fields(id, actor, touch)
        view: Row = {"exists": True, "step": self._step(touch) if touch else None}
        request = {"actor": [actor, key], "path": path, "find": search}
        if self._is_graph(id):
            return view | self._ask(touch, {"ask": "view_objects"} | request)
        # The view shows the path's first field, or all fields if the path is empty. If one of them
        # is too large for the index, and so None, a checkpoint has to supply the view.
        shown_fields = path[:1] or old | new
        if any(None in (old.get(name, b""), new.get(name, b"")) for name in shown_fields):
            return view | self._ask(touch, {"ask": "view"} | request)
        before = values.value_at(_decoded_fields(old), path)
        after = values.value_at(_decoded_fields(new), path)
        # `fingerprint` marks sets only if the running app has any, and no app is imported in this
        # process. So ask for the marks explicitly.
        rows = values.rows_of(
            values.listing(before, search, values.marking_sets),
            values.listing(after, search, values.marking_sets),
        )
        return view | {"rows": rows, "size": values.size_of(after), "exists": after is not ABSENT}

    def change(self, at: int, actor: str, key: str, path: list[str]) -> Row:
        """Find the last step up to `at` that changed a value.

        The result is {"step", "was", "text"}, with the old and the new text. The step is None if
        the value is older than the log. If the search has not finished, the result is {"resume":
        STEP}, and the page asks again with that step.
        """
        if not path:
            raise OperatorError("Name a field.")
        id, deadline_s = self._id(actor, key), time.monotonic() + SEARCH_S
        if self._is_graph(id):
            return self._last_write(self._last_touch(id, actor, at), [actor, key], path)
        since, body = self._field(id, path[0], at)
        if body is None:
            return self._large_change(since, at, [actor, key], path, deadline_s)
        value = values.value_at(values.decoded(body), path[1:])
        earlier = self.database.execute(
            "select step, value from changes where actor = ? and field = ? and step < ? "
            "order by step desc",
            (id, path[0], since),
        )
        # The field may have changed without changing the value at the path. So go back through its
        # rows until that value differs. `since` is the earliest step known to have the present
        # value.
        was, digest = ABSENT, values.fingerprint(value)
        for step, body in earlier:
            was = values.value_at(values.decoded(body or b""), path[1:])
            if values.fingerprint(was) != digest:
                break
            since, was = step, ABSENT
            if time.monotonic() > deadline_s:
                return {"resume": since}
        has_never_existed = was is ABSENT and value is ABSENT
        if not since or has_never_existed:  # Step 0 is the state at which the log begins.
            return {"step": None}
        return {"step": since, "was": values.text_of(was), "text": values.text_of(value)}

    def steps(
        self,
        at: int,
        actor: str = "",
        key: str | None = None,
        caller: str = "",
        message: str = "",
        error: str = "",
        failed: bool = False,
        from_ms: int | None = None,
        to_ms: int | None = None,
        internal: bool = False,
        jobs_at: int | None = None,
    ) -> Row:
        """The steps up to `at` that pass the filters, newest first. A filter on the key includes
        the steps that reached such an actor by way of another one, even if they were rolled back.
        `internal` includes the requests of leftfold's own programs. With `jobs_at`, each job is one
        row with its progress at that step, unless a filter picks among its visits."""
        first = 1 if from_ms is None else self.locate(time_ms=from_ms - 1)["step"] + 1
        last = at if to_ms is None else min(at, self.locate(time_ms=to_ms)["step"])
        terms = {"actor": actor, "key": key, "caller": caller, "message": message, "error": error}
        if failed or key is not None or any(terms.values()):
            jobs_at = None
        # Each SQL condition, with whether it applies.
        filters = {
            "via is not 'job'": jobs_at is not None,
            "step between :first and min(:last, :indexed)": True,
            OF_THE_APP: not internal,
            "actor = :actor": actor and key is None,
            "instr(lower(caller), lower(:caller))": caller,
            "instr(lower(message), lower(:message))": message,
            "status != 'OK'": failed or error,
            "status != 'DUPLICATE'": failed,
            "instr(lower(status || ' ' || outcome), lower(:error))": error,
        }
        where = " and ".join(text for text, is_used in filters.items() if is_used)
        shared: Row = terms | {"first": first, "last": last, "indexed": self._last_step()}
        # A source is a FROM clause with its parameters. With a key, there is one for each field of
        # each actor with that key, and one for the steps that were sent to the key and may have
        # left no change. The newest steps of all sources are merged below.
        sources: list[tuple[str, Row]] = [(f"steps where {where}", shared)]
        if key is not None:
            actors = self.database.execute(
                "select id, actor from actors where actor in (select actor from fields) "
                "and key = ? and ? in ('', actor)",
                (key, actor),
            )
            changes = "select step from changes where actor = :id and field = :field"
            direct = "key = :key and not touches_own_actor and :actor in ('', actor)"
            sources = [
                (
                    f"({changes}) cross join steps using (step) where {where}",
                    shared | {"id": id, "field": field},
                )
                for id, type_name in actors.fetchall()
                for field in self._recorded_names(type_name)
            ]
            sources.append((f"steps where {where} and {direct}", shared))
        by_step = {
            row[0]: row
            for source, parameters in sources
            for row in self.database.execute(
                f"select {STEP_COLUMNS} from {source} order by step desc limit {PAGE_ROWS + 1}",
                parameters,
            )
        }
        rows = {step: _step_row(row) for step, row in by_step.items()}
        if jobs_at is not None:
            rows |= self._job_rows(first, min(last, self._last_step()), jobs_at)
        return _page([rows[step] for step in sorted(rows, reverse=True)])

    def visits(self, at: int, job: str, failed: bool = False) -> Row:
        """List the steps of one job up to `at`, newest first. With `failed`, list only the steps
        that were rolled back."""
        rows = self.database.execute(
            f"select {STEP_COLUMNS} from job_steps cross join steps using (step) "
            "where job = ? and step <= ? and (not ? or status != 'OK') order by step desc limit ?",
            (job, min(at, self._last_step()), failed, PAGE_ROWS + 1),
        )
        return _page([_step_row(row) for row in rows])

    def _job_rows(self, first: int, last: int, at: int) -> dict[int, Row]:
        """Return a row for each of the newest jobs with steps from `first` to `last`, by its first
        step in that range. The row has the progress of the job after step `at`.
        """
        rows: dict[int, Row] = {}
        for step, id in jobs.first_steps(self.database, first, last, PAGE_ROWS + 1).items():
            job = jobs.summary_at(self.database, id, at)
            # A job's id holds the position of the command that has started it. Step 0 means that
            # the command is older than the retained log.
            starter = self._step_at("entry, ordinal", position_in(id))
            job["started_by"] = self._step(starter) if starter else None
            rows[step] = self._step(step) | {"job": job}
        return rows

    def summary(self, step: int) -> Row:
        """One step, as a list shows it."""
        return self._step(step)

    def explain(self, step: int) -> Row:
        """One step with its changes, outputs and trace.

        The index has the changes of small fields. A checkpoint replays the step for the rest: the
        fields in `large`, the actors in `graphs`, the outputs, and the trace.
        """
        summary = self._step(step)
        changes: list[Row] = []
        large: list[list[str]] = []
        touched = self.database.execute(
            "select id, actors.actor, key from touches join actors on id = touches.actor "
            "where step = ? order by actors.actor, key",
            (step,),
        ).fetchall()
        graphs: list[list[str]] = []
        has_more = len(touched) > PAGE_ROWS
        for id, actor, key in touched[:PAGE_ROWS]:
            if self._is_graph(id):
                graphs.append([actor, key])
                continue
            old, new = self._fields(id, actor, step - 1), self._fields(id, actor, step)
            for name in new | old:
                was, now = old.get(name, b""), new.get(name, b"")
                if was is None or now is None:
                    large.append([actor, key, name])
                elif was != now:
                    rows = values.differences(values.decoded(was), values.decoded(now), (name,))
                    shown = islice(rows, values.DIFFERENCES_MAX)
                    changes += [{"actor": actor, "key": key} | row for row in shown]
                    has_more |= next(rows, None) is not None
        # `owners` are the actors whose timers the checkpoint compares. None means all actors, since
        # an upgrade or a quarantine may change any timer.
        request: Row = {"ask": "explain", "large": large, "graphs": graphs, "owners": None}
        if summary["kind"] in ("command", "timer", "effect"):
            request["owners"] = [[actor, key] for _, actor, key in touched]
            is_refused = summary["kind"] == "command" and summary["status"] != "OK"
            # A step that has touched no actor may still have cancelled a timer.
            request["finds_owners"] = not touched and not is_refused
        replayed = self._ask(step, request)
        has_more = has_more or replayed.get("more_changes", False)
        changes += replayed["changes"]
        return summary | replayed | {"changes": changes, "more_changes": has_more}

    def pytest(self, step: int) -> Row:
        """A test that reproduces a step."""
        return self._ask(step, {"ask": "pytest"})

    def _listed(self, grid: Grid, at: int, columns: str, where: str, **more: str) -> sqlite3.Cursor:
        """Select `columns` of the grid's actors, in the order of their keys. `where` must begin or
        include a WHERE clause, and `more` has further SQL parameters.
        """
        direction = "desc" if grid.descending else "asc"
        return self.database.execute(
            f"""select {columns} from actors as listed {where}
            and {"actor = :actor" if grid.actor else "true"}
            and {"instr(lower(key), lower(:search))" if grid.search else "true"}
            order by actor {direction}, rank {direction}, key {direction}""",
            grid._asdict() | {"at": at, "exists": EXISTS} | more,
        )

    def _sorted(self, grid: Grid, at: int, wanted: int) -> list[int]:
        """Return at least `wanted` ids, if there are that many, ordered by the grid's column and
        then by key. All actors are read only if the cached order is of no use."""
        count = max(FIRST_SORTED, SORTED_GROWTH * wanted)
        cached = self.orders.get(grid)
        if cached is not None and cached.step != at:
            cached = self._corrected(grid, cached, at, count)
        if cached is None or (len(cached.ids) < wanted and not cached.is_whole):
            column = self._listed(grid, at, f"id, {VALUE}", "where true")
            ids = by_value(column, count, descending=grid.descending)
            cached = Sorted(at, ids, len(ids) < count)
        if len(self.orders) >= GRIDS_MAX:
            self.orders.clear()
        self.orders[grid] = cached
        return cached.ids

    def _corrected(self, grid: Grid, cached: Sorted, at: int, count: int) -> Sorted | None:
        """Derive the order after step `at` from a cached order, by sorting in the actors that the
        steps in between have touched. Return None if that is not possible or not worthwhile.
        """
        # The order was cached by a request that sees more of the index.
        if cached.step > self._last_step():
            return None
        statement = f"select actor from touches where step > ? and step <= ? limit {TOUCHES_MAX}"
        touches = self._column(statement, *sorted((cached.step, at)))
        if len(touches) == TOUCHES_MAX:
            return None
        touched = set(touches)
        # Sort only the cached and the touched actors. "not indexed" makes SQLite fetch them by id,
        # instead of going through all actors in the order of their keys.
        among = "not indexed where id in (select value from json_each(:ids))"
        column = self._listed(grid, at, f"id, {VALUE}", among, ids=json.dumps(cached.ids + touches))
        ids = by_value(column, count, descending=grid.descending)
        if cached.is_whole:
            return Sorted(at, ids, len(ids) < count)
        # A touched actor at the end may really belong behind actors that the cache lacks.
        while ids and ids[-1] in touched:
            ids.pop()
        return Sorted(at, ids, False)

    def _is_graph(self, id: int) -> bool:
        return bool(self._column("select 1 from changes where actor = ? and field = ?", id, GRAPH))

    def _last_write(self, at: int, actor: list[str], path: list[str]) -> Row:
        """Find the last change of a value in a graph, with a result as in `change`.

        Replay from the last checkpoint up to step `at`. If the value has not changed there, tell
        the page to resume at that checkpoint.
        """
        (checkpoint,) = self._column("select max(step) from checkpoints where step < ?", at)
        if checkpoint is None:
            return {"step": None}
        change = self._ask(at, {"ask": "last_write", "actor": actor, "path": path})
        if change:
            return change | {"step": self._step_at("entry, ordinal", tuple(change.pop("position")))}
        return {"resume": checkpoint} if checkpoint else {"step": None}

    def _large_change(
        self, since: int, at: int, actor: list[str], path: list[str], deadline_s: float
    ) -> Row:
        """Find the last change of a value in a field that has been too large for the index since
        step `since`.

        Replay from the last checkpoint up to `at`. If the value did not change there, compare its
        hashes at earlier checkpoints, and tell the page to resume at the end of the latest interval
        whose ends differ.
        """
        request = {"actor": actor, "path": path}
        starts = self._column("select step from checkpoints where step < ? order by step desc", at)
        if not starts:
            return {"step": None}
        change = self._ask(at, {"ask": "last_change"} | request)
        if change:
            step = self._step_at("entry, ordinal", tuple(change.pop("position")))
            return change | {"step": step}
        peek = {"ask": "peek"} | request
        # The earliest checkpoint that is known to have the present value, which has this hash.
        earliest = starts[0]
        digest = checkpoints.ask(self.work, earliest, peek)
        for start in starts[1:]:
            # From `since` back, the index has the field, and `change` can do without checkpoints.
            must_stop = earliest <= since or time.monotonic() > deadline_s
            if must_stop or checkpoints.ask(self.work, start, peek) != digest:
                break
            earliest = start
        return {"resume": earliest} if earliest else {"step": None}

    def _ask(self, step: int, request: Row) -> Row:
        """Ask the nearest checkpoint before a step. If that one is gone, an earlier one will do."""
        cursor = self.database.execute("select entry, ordinal from steps where step = ?", (step,))
        request = request | {"position": cursor.fetchone()}
        *nearer, first = self._column(
            "select step from checkpoints where step < ? order by step desc", max(1, step)
        )
        for start in nearer:
            try:
                return checkpoints.ask(self.work, start, request)
            except checkpoints.CheckpointGone:
                continue
        return checkpoints.ask(self.work, first, request)

    def _column(self, statement: str, *parameters: object) -> list[Any]:
        return [row[0] for row in self.database.execute(statement, parameters)]

    def _types(self) -> list[str]:
        """The names of all types that have had actors, without reading each actor."""
        # Each query jumps to the next name in the SQL index. "" comes before all names.
        names = [""]
        while found := self._column(
            "select actor from actors where actor > ? order by actor limit 1", names[-1]
        ):
            names += found
        return names[1:]

    def _last_step(self) -> int:
        return max(self._column("select value from metadata where name = 'steps'"), default=0)

    def _step_at(self, columns: str, wanted: tuple[int, ...]) -> int:
        """Return the last step whose `columns` are at most `wanted`. Positions and times rise with
        the step, so a binary search needs no SQL index.
        """
        statement = f"select {columns} from steps where step = ?"
        read: Callable[[int], tuple[int, ...]] = lambda step: self.database.execute(
            statement, (step,)
        ).fetchone()
        return bisect_right(range(1, self._last_step() + 1), wanted, key=read)

    def _step(self, step: int) -> Row:
        statement = f"select {STEP_COLUMNS} from steps where step = ?"
        row = self.database.execute(statement, (step,)).fetchone()
        if row is None or step > self._last_step():
            raise OperatorError(f"There is no step {step}: the index has {self._last_step()}.")
        return _step_row(row)

    def _id(self, actor: str, key: str) -> int:
        ids = self._column("select id from actors where actor = ? and key = ?", actor, key)
        if not ids:
            raise OperatorError(f"No command has reached {actor} {key!r}.")
        return ids[0]

    def _field(self, id: int, name: str, at: int) -> tuple[int, bytes | None]:
        """Return the last step up to `at` that recorded a field, and the value that it recorded.
        Return (0, b"") if there is none.
        """
        return self.database.execute(
            "select step, value from changes where actor = ? and field = ? and step <= ? "
            "order by step desc limit 1",
            (id, name, at),
        ).fetchone() or (0, b"")

    def _last_touch(self, id: int, actor: str, at: int) -> int:
        """The last step that has reached an actor and was not rolled back."""
        changed = max(self._field(id, name, at)[0] for name in (EXISTS, *self._field_names(actor)))
        touched = self._column(
            "select step from changes cross join steps using (step) where changes.actor = ? "
            "and field = ? and step > ? and step <= ? and status = 'OK' order by step desc limit 1",
            *(id, TOUCHED, changed, at),
        )
        return max(touched, default=changed)

    def _field_names(self, actor: str) -> list[str]:
        return self._column("select field from fields where actor = ? order by rowid", actor)

    def _recorded_names(self, actor: str) -> list[str]:
        """Return the fields and pseudo-fields of an actor type. Each step that has touched such an
        actor has a change under one of these names.
        """
        return [EXISTS, TOUCHED, *self._field_names(actor)]

    def _fields(self, id: int, actor: str, at: int) -> dict[str, bytes | None]:
        """Return the encoded fields that an actor has after a step. None is a large value."""
        names = self._field_names(actor)
        return {name: body for name in names if (body := self._field(id, name, at)[1]) != b""}

    def _texts(self, id: int, actor: str, at: int) -> dict[str, str | None]:
        return {
            name: LARGE if body is None else values.text_of(values.decoded(body), 1)
            for name, body in self._fields(id, actor, at).items()
        }


def _decoded_fields(fields: dict[str, bytes | None]) -> dict[str, Any]:
    return {name: values.decoded(body) for name, body in fields.items() if body}


def _page(rows: list[Row]) -> Row:
    return {"rows": rows[:PAGE_ROWS], "more": len(rows) > PAGE_ROWS}


def _step_row(row: tuple[Any, ...]) -> Row:
    """Turn the STEP_COLUMNS of a step into its row on the page. The column `outcome` has an encoded
    reply, or else a text."""
    step, entry, ordinal, time_ns, kind, message, actor, key, caller, status = row[:10]
    body, outcome, via, result = row[10:]
    if isinstance(outcome, bytes):
        reply = values.decoded(outcome)
        # The reply of an ordinary method is wrapped in a message with the one field "value".
        is_boxed = values.size_of(reply) == 1 and "value" in reply
        outcome = values.text_of(reply["value"] if is_boxed else reply) or ""
    return {
        "step": step,
        "position": f"{entry}.{ordinal}",
        "time_ms": time_ns // NS_PER_MS,
        "kind": kind,
        "text": values.call_text(message, body),
        "actor": actor,
        "key": key,
        "caller": caller,
        "status": status,
        "outcome": outcome,
        "via": via,
        "result": result,
    }
