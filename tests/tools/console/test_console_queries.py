"""The queries behind the three clicks use indexes, so their cost does not grow with the log."""

import sqlite3
from contextlib import closing
from pathlib import Path

from leftfold.tools.console.index_files import DATABASE, EXISTS, create_index
from leftfold.tools.console.queries import Queries

STEPS, ACTORS = 50_000, 1_000


def test_no_click_scans_the_log(tmp_path: Path):
    create_index(tmp_path)
    with closing(sqlite3.connect(tmp_path / DATABASE)) as database:
        database.executescript(f"""
            with recursive n (i) as (select 1 union all select i + 1 from n where i < {STEPS})
            insert into steps select i, i, 0, i, 'command', 'Deposit', 'Account',
                'a' || (i % {ACTORS}), null, 'OK', x'', x'', 'client', null, true from n;
            insert into metadata values ('steps', {STEPS});
            insert into actors select step % {ACTORS}, actor, key from steps where step <= {ACTORS};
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
