"""The queries behind the three clicks use indexes, so their cost does not grow with the log."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from processes.console_server import console, save_log
from shelves import Shelf, app

from leftfold import Folded
from leftfold.tools.console.index_files import DATABASE, EXISTS, create_index
from leftfold.tools.console.index_writer import sort_changes
from leftfold.tools.console.ordering import FIRST_SORTED, by_value
from leftfold.tools.console.queries import Queries
from leftfold.tools.console.values import fingerprint

STEPS, ACTORS = 50_000, 1_000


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


@pytest.mark.parametrize("descending", [False, True])
def test_a_column_is_sorted_whole_however_much_of_it_is_taken(descending):
    numbers = [id * 7 % 1_000 for id in range(3 * FIRST_SORTED)]
    column = [(id, fingerprint(str(n) if id % 2 else n)) for id, n in enumerate(numbers)]

    expected = sorted(range(len(numbers)), key=numbers.__getitem__, reverse=descending)
    assert [*by_value(column, descending=descending)] == expected


def test_the_grid_orders_tuples_by_part_and_counts_follow_deletions(tmp_path: Path):
    fold = Folded(app)
    for number in (10, 9, 2, 11):
        fold.at(Shelf, ("a", number)).fill(number % 2)
    fold.at(Shelf, ("a", 9)).remove()
    with console(save_log(fold, "shelves:app", tmp_path / "data")) as running:
        assert running.indexed()["steps"] == 5

        def numbers(**options):
            return [row["key"][5:-1] for row in running.api("actors", at=4, **options)["rows"]]

        assert numbers() == ["2", "9", "10", "11"]
        assert numbers(order="books", descending=True) == ["11", "9", "10", "2"]
        counts = [running.api("counts", at=at)["counts"].get("Shelf") for at in range(6)]
        assert counts == [None, 1, 2, 3, 4, 3]
