"""The queries behind the three clicks use indexes, so their cost does not grow with the log."""

import os
import sqlite3
from contextlib import closing
from itertools import accumulate
from operator import or_
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from bookcases import Shelf, app
from processes.console_server import console, save_log

from leftfold import Folded
from leftfold.tools.console import checkpoints
from leftfold.tools.console import queries as queries_module
from leftfold.tools.console.index_files import DATABASE, EXISTS, create_index
from leftfold.tools.console.index_writer import sort_changes
from leftfold.tools.console.queries import Queries
from leftfold.tools.console.values import fingerprint

STEPS, ACTORS = 50_000, 1_000


@pytest.mark.campaign
def test_no_click_scans_the_log(tmp_path: Path):
    create_index(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        database.executescript(f"""
            with recursive n (i) as (select 1 union all select i + 1 from n where i < {STEPS})
            insert into steps select i, i, 0, i, 'command', 'Deposit', 'Account',
                'a' || (i % {ACTORS}), null, 'OK', x'', x'', 'client', null, true from n;
            insert into metadata values ('steps', {STEPS});
            insert into actors select step % {ACTORS}, actor, key, key from steps where step <= {ACTORS};
            insert into fields values ('Account', 'cents');
            insert into touches select step, step % {ACTORS} from steps;
            insert into changes select id, '{EXISTS}', 0, x'c3' from actors;
            insert into changes select actor, 'cents', step, iif(step / {ACTORS} % 2, x'01', x'02')
                from touches;
        """)
        thousands: list[None] = []
        database.set_progress_handler(lambda: thousands.append(None), 1_000)
        queries = Queries(database, tmp_path)

        assert len(queries.actors(STEPS)["rows"]) == 100
        assert queries.actor(STEPS, "Account", "a7", [])["rows"][0]["changed"]
        assert len(queries.steps(STEPS, "Account", "a7")["rows"]) == STEPS // ACTORS
        assert queries.change(STEPS, "Account", "a7", ["cents"])["step"] == STEPS - ACTORS + 7
        assert 1_000 * len(thousands) < STEPS, "SQLite ran more instructions than there are steps"


@pytest.mark.long
def test_the_grid_and_its_counts_do_not_read_all_actors(tmp_path: Path):
    create_index(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        database.executescript(f"""
            with recursive n (i) as (select 1 union all select i + 1 from n where i < {STEPS})
            insert into actors select i, 'Account', i || '', i from n;
            insert into unsorted_changes select id, '{EXISTS}', id, x'c3' from actors;
        """)
        sort_changes(database)
        thousands: list[None] = []
        database.set_progress_handler(lambda: thousands.append(None), 1_000)
        queries = Queries(database, tmp_path)

        assert queries.counts(STEPS - 5) == {"counts": {"Account": STEPS - 5}}
        assert queries.actors(STEPS, skip=100)["rows"][0]["key"] == "101"
        assert queries.actors(STEPS, "Account", descending=True)["rows"][0]["key"] == str(STEPS)
        assert 1_000 * len(thousands) < STEPS


def write_steps(database, steps):
    """Each step maps ids to their `cents`, or to None if it deletes them."""
    ids = {id for step in steps for id in step}
    database.executemany("insert into actors values (?1, 'Account', ?1 || '', ?1)", zip(ids))
    database.execute("insert into fields values ('Account', 'cents')")
    database.execute("insert into metadata values ('steps', ?)", (len(steps),))
    rows = [(id, step, cents) for step, each in enumerate(steps, 1) for id, cents in each.items()]
    database.executemany("insert into touches values (?, ?)", ((step, id) for id, step, _ in rows))
    database.executemany(
        "insert into changes values (?, ?, ?, ?)",
        (
            (id, name, step, b"" if cents is None else fingerprint(value))
            for id, step, cents in rows
            for name, value in ((EXISTS, True), ("cents", str(cents) if id % 2 else cents))
        ),
    )


def keys_by_cents(queries, at, **options):
    return [
        int(row["key"]) for row in queries.actors(at, "Account", order="cents", **options)["rows"]
    ]


@pytest.mark.long
def test_only_the_first_page_of_a_sorted_grid_reads_all_actors(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(queries_module, "SORTED_GROWTH", 4)
    monkeypatch.setattr(queries_module, "FIRST_SORTED", 400)
    create_index(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        write_steps(database, [{id: STEPS - id for id in range(STEPS)}, {7: -1}])
        queries = Queries(database, tmp_path)
        assert keys_by_cents(queries, 1)[0] == STEPS - 1
        thousands: list[None] = []
        database.set_progress_handler(lambda: thousands.append(None), 1_000)

        assert keys_by_cents(queries, 1, skip=200)[0] == STEPS - 201
        assert keys_by_cents(queries, 2)[:2] == [7, STEPS - 1]
        assert 1_000 * len(thousands) < STEPS


@pytest.mark.campaign
@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize("actors", [30, 150])
def test_a_kept_order_is_right_at_any_step_and_page(tmp_path, monkeypatch, actors, descending):
    limits = {"PAGE_ROWS": 10, "FIRST_SORTED": 28, "SORTED_GROWTH": 1, "TOUCHES_MAX": 60}
    for name, value in limits.items():
        monkeypatch.setattr(queries_module, name, value)
    rng = Random(actors)
    steps = [
        {id: rng.choice([None, *range(8, 12)]) for id in rng.sample(range(actors), 8)}
        for _ in range(60)
    ]
    states = [*accumulate(steps, or_, initial={})]
    create_index(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        write_steps(database, steps)
        queries, at = Queries(database, tmp_path), 30
        for _ in range(300):
            at, skip = (
                (at + rng.choice([-9, -2, 0, 1, 3])) % len(states),
                rng.choice([0, 0, 20, 70]),
            )
            rows = [(cents, id) for id, cents in states[at].items() if cents is not None]
            expected = [id for _, id in sorted(rows, reverse=descending)][skip : skip + 10]
            assert keys_by_cents(queries, at, skip=skip, descending=descending) == expected


def test_a_request_does_not_use_an_order_that_is_newer_than_its_view(tmp_path: Path):
    create_index(tmp_path)
    with (
        closing(sqlite3.connect(tmp_path / DATABASE)) as earlier,
        closing(sqlite3.connect(tmp_path / DATABASE)) as later,
    ):
        write_steps(later, [{0: 1, 2: 2}])
        later.commit()
        slow = Queries(earlier, tmp_path)
        earlier.execute("begin")
        assert keys_by_cents(slow, 1) == [0, 2]
        later.execute("insert into touches values (2, 0)")
        later.executemany("insert into changes values (0, ?, 2, x'')", [(EXISTS,), ("cents",)])
        later.execute("update metadata set value = 2 where name = 'steps'")
        later.commit()

        assert keys_by_cents(Queries(later, tmp_path, slow.orders), 2) == [2]
        assert keys_by_cents(slow, 1) == [0, 2]


@pytest.mark.parametrize(("written_pages", "kept"), [(10, 30), (10**6, 2)])
def test_checkpoints_of_a_large_state_are_thinned_only_if_much_of_it_changes(
    tmp_path, monkeypatch, written_pages, kept
):
    """The state takes a fifth of the memory."""
    resident_pages, faults = int(Path("/proc/self/statm").read_text().split()[1]), 0
    pretended = SimpleNamespace(
        **vars(os)
        | dict.fromkeys(["fork", "kill", "waitpid"], lambda *_: 1)
        | {"sysconf": lambda _: 5 * resident_pages}
    )
    monkeypatch.setattr(checkpoints, "os", pretended)
    monkeypatch.setattr(checkpoints, "_page_faults", lambda: faults)
    forks = checkpoints.Checkpoints(tmp_path)
    for step in range(30):
        forks.add(step, dict)
        faults += written_pages

    assert len(forks.pids) == kept


@pytest.mark.parametrize("route", ["explain", "pytest"])
def test_a_step_is_reached_by_one_replay(tmp_path, monkeypatch, route):
    """This one has touched no actor, so both routes must find out which ones it has used."""
    replays = []
    monkeypatch.setattr(checkpoints, "ask", lambda *asked: replays.append(asked) or {"changes": []})
    create_index(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        database.executescript("""
            insert into steps values
                (1, 1, 0, 1, 'command', 'Deposit', 'Account', 'a', null, 'OK', x'', '', '', null, 0);
            insert into metadata values ('steps', 1);
            insert into checkpoints values (0);
        """)
        getattr(Queries(database, tmp_path), route)(1)

    assert len(replays) == 1


@pytest.mark.long
def test_the_grid_orders_tuples_by_part_and_counts_follow_deletions(tmp_path: Path):
    fold = Folded(app)
    for number in (10, 9, 2, 11):
        fold.at(Shelf, ("a", number)).fill(number % 2)
    fold.at(Shelf, ("a", 9)).remove()
    with console(save_log(fold, "bookcases:app", tmp_path / "data")) as running:
        assert running.indexed()["steps"] == 5

        def numbers(**options):
            return [row["key"][5:-1] for row in running.api("actors", at=4, **options)["rows"]]

        assert numbers() == ["2", "9", "10", "11"]
        assert numbers(order="books", descending=True) == ["11", "9", "10", "2"]
        counts = [running.api("counts", at=at)["counts"].get("Shelf") for at in range(6)]
        assert counts == [None, 1, 2, 3, 4, 3]
