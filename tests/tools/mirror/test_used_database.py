"""The mirror in a database that people use: each kind of object that they add works, or is refused
with its remedy. The mirror's role is no superuser, and `site.sql` acts as the administrator."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest
from mirrored import Account
from processes.replica import replica, wait_until
from services.external_services import PgBouncer, Postgresql
from services.mirror_site import Site, replace_with

from leftfold import BlockingClient

pytestmark = pytest.mark.campaign
WITHOUT_NOTE = "Account", "--omit", "Account.note"
WALLET = "Wallet(Actor[str])"
LONG_KEY = "\0" * 1_000
TRIGGER = """
CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT
AS $$ BEGIN {}; RETURN NULL; END $$;
CREATE TRIGGER watch AFTER INSERT OR UPDATE OR DELETE ON account FOR EACH ROW EXECUTE FUNCTION watch()"""
REMARKS = """
CREATE TABLE remarks (key text REFERENCES account {}, remark text);
INSERT INTO remarks SELECT key, 'mine' FROM account"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Postgresql(tmp_path_factory.mktemp("postgresql")) as server:
        server.call("CREATE ROLE mirror LOGIN; CREATE ROLE analyst; CREATE ROLE finance")
        server.call("GRANT CREATE ON DATABASE postgres TO mirror")
        with psycopg.connect(server.url, autocommit=True) as admin:  # Some tests measure writes.
            admin.execute("ALTER SYSTEM SET autovacuum = off")
            admin.execute("SELECT pg_reload_conf()")
        yield server


@pytest.fixture
def site(server, tmp_path):
    with Site(server, tmp_path) as site:
        site.url = server.url.replace("//test@", "//mirror@")
        yield site


@pytest.fixture
def client(site):
    """Of a replica with the accounts a to d, which are mirrored. Each has its key as its note."""
    with (
        replica(site.directory, "mirrored:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        write_notes(client, a="a", b="b", c="c", d="d")
        mirrored(site)
        yield client


def write_notes(client, **notes):
    for key, note in notes.items():
        client.ask(key, Account.describe(note, Decimal(0)))


def mirrored(site, *words):
    return succeeded(site.once(*words))


def succeeded(done):
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusal(site, *words):
    done = site.once(*words)
    assert done.returncode == 1 and "Traceback" not in done.stderr, done.stderr
    return done.stderr


def notes(site):
    return dict(site.sql("SELECT key, note FROM account"))


def file_of(site, table):
    """It changes when the table is rewritten, and its size when rows are."""
    return site.sql(f"SELECT pg_relation_filenode('{table}'), pg_relation_size('{table}')")


# Unique values


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "statement",
    [
        "CREATE UNIQUE INDEX ON account (note) NULLS NOT DISTINCT; "
        "ALTER TABLE account ALTER note SET NOT NULL; " + REMARKS.format(""),
        "ALTER TABLE account ADD EXCLUDE USING hash (note WITH =); "
        + REMARKS.format("ON DELETE CASCADE"),
        "CREATE UNIQUE INDEX ON account (lower(note)) WHERE cents = 0; "
        + REMARKS.format("ON DELETE RESTRICT"),
        "ALTER TABLE account ADD loud text GENERATED ALWAYS AS (upper(note)) STORED UNIQUE; "
        + REMARKS.format("")
        + ";"
        + TRIGGER.format("IF TG_OP = 'DELETE' THEN RAISE 'deleted'; END IF"),
    ],
    ids=["not null", "cascade", "partial", "generated"],
)
def test_unique_values_change_hands_and_users_keep_their_rows(site, client, statement):
    site.sql(statement)
    site.sql("ALTER TABLE account ADD number int GENERATED ALWAYS AS IDENTITY")
    numbers = site.sql("SELECT key, number FROM account ORDER BY key")
    wanted = {"a": "b", "b": "a", "c": "d", "d": "new", "e": "c"}
    write_notes(client, **wanted)

    mirrored(site)

    assert notes(site) == wanted
    assert site.sql("SELECT key, number FROM account WHERE key < 'e' ORDER BY key") == numbers
    assert site.sql("SELECT count(key) FROM remarks") == [(4,)]


def test_a_swap_that_nothing_else_allows_works_with_a_deferrable_constraint(site, client):
    site.sql("ALTER TABLE account ALTER note SET NOT NULL, ADD CONSTRAINT one UNIQUE (note)")
    site.sql(REMARKS.format("ON DELETE CASCADE"))
    write_notes(client, a="b", b="a")
    assert "a constraint that is DEFERRABLE" in refusal(site)
    site.sql("ALTER TABLE account DROP CONSTRAINT one, ADD UNIQUE (note) DEFERRABLE")
    mirrored(site)
    assert notes(site)["a"] == "b" and site.sql("SELECT count(*) FROM remarks") == [(4,)]


@pytest.mark.long
def test_a_value_that_does_repeat_names_the_index_and_the_mirror_goes_on_without_it(site, client):
    site.sql("CREATE UNIQUE INDEX one_each ON account (note)")
    site.start()
    client.ask("a", Account.add_lines([*map(str, range(300))], 1))
    site.shows("SELECT count(*) FROM account_lines", (300,))
    write_notes(client, a="b")
    site.says("problem", '"one_each". If the app lets that value repeat, drop the index')
    client.ask("a", Account.add_lines(["7"], 2))
    client.ask("c", Account.close())

    site.sql("DROP INDEX one_each")

    site.shows("SELECT key, note FROM account ORDER BY key", ("a", "b"), ("b", "b"), ("d", "d"))
    site.shows(
        "SELECT item_key, problem FROM account_lines, _mirror WHERE account_lines.id = 2",
        ("7", None),
    )


# Foreign keys


def test_a_row_that_refers_to_a_deleted_actor_is_not_dropped(site, client):
    site.sql(REMARKS.format(""))
    client.ask("a", Account.close())
    assert re.search('"remarks_key_fkey".*ON DELETE CASCADE or SET NULL', refusal(site))
    assert site.sql("SELECT count(*) FROM remarks") == [(4,)]
    site.sql("ALTER TABLE remarks DROP CONSTRAINT remarks_key_fkey")
    site.sql("ALTER TABLE remarks ADD FOREIGN KEY (key) REFERENCES account ON DELETE SET NULL")
    mirrored(site)
    assert site.sql("SELECT count(key), count(*) FROM remarks") == [(3, 4)]


@pytest.mark.later_cases_long
@pytest.mark.parametrize("action", ["NO ACTION", "RESTRICT", "CASCADE"])
def test_foreign_keys_between_mirrored_tables_hold_in_each_batch(site, client, action):
    client.ask("a", Account.add_lines(["x"], 1))
    site.start()
    site.shows("SELECT key FROM account_lines", ("a",))
    site.sql(
        f"ALTER TABLE account_lines ADD FOREIGN KEY (key) REFERENCES account ON DELETE {action}"
    )
    client.ask("a", Account.close())
    client.ask("e", Account.add_lines(["x"], 1))
    site.shows("SELECT key FROM account_lines JOIN account USING (key)", ("e",))
    assert "goes on" not in site.output()


def test_a_cascade_deletes_no_row_whose_actor_exists(site, client):
    write_notes(client, b="a")
    mirrored(site)
    site.sql("ALTER TABLE account ADD FOREIGN KEY (note) REFERENCES account ON DELETE CASCADE")
    client.ask("a", Account.close())
    assert "account_note_fkey would delete or change rows of account" in refusal(site)
    assert len(notes(site)) == 4


@pytest.mark.long
def test_a_new_type_of_key_takes_no_rows_or_values_of_users_along(site):
    succeeded(replace_with(site, WALLET, ["cents: int = 1"]))
    site.sql("CREATE TABLE mine (key text REFERENCES wallet ON DELETE CASCADE)")
    site.sql("INSERT INTO mine VALUES ('7'); ALTER TABLE wallet ADD flag bool DEFAULT true")
    assert "mine_key_fkey" in replace_with(site, "Wallet(Actor[int])", ["cents: int = 1"]).stderr
    assert site.sql("TABLE mine") == [("7",)]
    site.sql("DROP TABLE mine")
    again = "Wallet", "--replace", site.sql("SELECT id FROM _mirror")[0][0]
    assert "would lose their values: flag" in refusal(site, *again)
    site.sql("ALTER TABLE wallet DROP flag, ADD UNIQUE (cents)")
    site.sql("CREATE TABLE mine (cents bigint REFERENCES wallet (cents) ON DELETE CASCADE)")
    site.sql("INSERT INTO mine VALUES (1)")
    assert "mine_cents_fkey" in refusal(site, *again)
    assert site.sql("TABLE mine") == [(1,)]
    site.sql("DROP TABLE mine")
    mirrored(site, *again)
    assert site.sql("TABLE wallet") == [(7, 1)]


# Removed columns


@pytest.mark.long
def test_a_removed_column_is_emptied_and_stays_for_views_that_only_show_it(site, client):
    site.sql(
        "CREATE VIEW everything AS SELECT * FROM account; ALTER VIEW everything OWNER TO analyst;"
        f"GRANT SELECT ON account TO analyst; GRANT USAGE ON SCHEMA {site.schema} TO analyst;"
        'CREATE VIEW above AS SELECT key, note AS "A note" FROM everything;'
        "CREATE VIEW chosen AS SELECT * FROM account WHERE key IN (SELECT key FROM account);"
        "CREATE VIEW twice AS WITH t AS (TABLE account) TABLE t UNION ALL TABLE account;"
        "CREATE MATERIALIZED VIEW copied AS SELECT * FROM account; CREATE INDEX mine ON account (note);"
        "ALTER TABLE account ALTER note SET NOT NULL"
    )
    client.ask("a", Account.deposit(5))
    assert re.search(r"Emptied account.note.*view \S*everything", mirrored(site, *WITHOUT_NOTE))
    site.sql("REFRESH MATERIALIZED VIEW copied")
    for view in "everything", "copied":
        assert site.sql(f"SELECT sum(cents), count(note) FROM {view}") == [(5, 0)]
    assert "Emptied" not in mirrored(site, *WITHOUT_NOTE)

    assert re.search("Access widens for Account.note.*such as analyst", mirrored(site))
    assert site.sql("SELECT * FROM above WHERE key = 'a'") == [("a", "a")]

    mirrored(site, *WITHOUT_NOTE)
    site.sql(
        "DROP VIEW above, everything, chosen, twice; DROP MATERIALIZED VIEW copied; DROP INDEX mine"
    )
    assert "Dropped account.note" in mirrored(site, *WITHOUT_NOTE)


def test_what_needs_the_values_of_a_removed_column_is_named(site, client):
    needing = {
        "view filtered": "CREATE VIEW filtered AS SELECT * FROM account WHERE note IS NULL",
        "view above": "CREATE VIEW below AS SELECT note AS remark FROM account; "
        "CREATE VIEW above AS SELECT count(remark) FROM below",
        "view nested": "CREATE VIEW nested AS SELECT key FROM "
        "(SELECT key, note AS n FROM account) t WHERE n IS NULL",
        "view listed": "CREATE VIEW listed AS SELECT key FROM account "
        "WHERE key IN (SELECT note FROM account)",
        "view others": "CREATE VIEW others AS SELECT key FROM account "
        "EXCEPT SELECT note FROM account",
        "view kinds": "CREATE VIEW kinds AS SELECT count(*) FROM "
        "(SELECT DISTINCT cents, note FROM account) t",
        "view renamed": "CREATE VIEW renamed AS WITH t (k, n) AS (SELECT key, note FROM account) "
        "SELECT k FROM t WHERE n IS NULL",
        "view aliased": "CREATE VIEW aliased AS SELECT k FROM "
        "(SELECT key, note FROM account) t (k, n) WHERE n IS NULL",
        "materialized view sums": "CREATE MATERIALIZED VIEW sums AS "
        "SELECT note, count(*) FROM account GROUP BY 1",
        "policy hiding": "CREATE POLICY hiding ON account USING (note IS NULL)",
        "generated column loud": "ALTER TABLE account "
        "ADD loud text GENERATED ALWAYS AS (upper(note)) STORED",
        "function longest": "CREATE FUNCTION longest() RETURNS text "
        "RETURN (SELECT max(note) FROM account)",
        "constraint mine_note_fkey": "ALTER TABLE account ADD UNIQUE (note); "
        "CREATE TABLE mine (note text REFERENCES account (note) ON UPDATE CASCADE)",
    }
    site.sql(";".join(needing.values()))
    said = refusal(site, *WITHOUT_NOTE).replace(f"{site.schema}.", "")
    assert [name for name in needing if name not in said] == []
    assert "below" not in said and "define it without the column" in said
    assert notes(site)["a"] == "a"


# New types


@pytest.mark.long
def test_views_return_with_their_owners_grants_and_comments_after_a_retyping(site):
    described = """
    SELECT relname, relowner, coalesce(relacl, acldefault('r', relowner))::text, reloptions,
        obj_description(oid), ARRAY(
        SELECT (attname, attacl, col_description(oid, attnum))::text FROM pg_attribute
        WHERE attrelid = oid ORDER BY attnum)
    FROM pg_class WHERE oid IN ('everything'::regclass, 'total'::regclass) ORDER BY 1"""
    succeeded(replace_with(site, WALLET, ["cents: int = 1"]))
    site.sql(
        f"GRANT ALL ON SCHEMA {site.schema} TO analyst; GRANT SELECT ON wallet TO analyst;"
        "SET ROLE analyst;"
        "CREATE VIEW everything WITH (security_barrier) AS SELECT * FROM wallet WHERE key LIKE '%';"
        "CREATE VIEW total (sum) AS SELECT sum(cents) FROM everything;"
        "GRANT SELECT (key) ON everything TO finance; GRANT SELECT ON total TO finance;"
        "COMMENT ON VIEW total IS 'It''s all'; COMMENT ON COLUMN everything.cents IS '100%';"
        "RESET ROLE; CREATE MATERIALIZED VIEW copied AS TABLE total;"
        f"ALTER DEFAULT PRIVILEGES FOR ROLE mirror IN SCHEMA {site.schema} "
        "GRANT SELECT ON TABLES TO PUBLIC"
    )
    before = site.sql(described)

    said = replace_with(site, WALLET, ["cents: Decimal = Decimal('1.5')"]).stderr
    assert re.search(r"wallet.cents becomes numeric.*view \S*everything\. Drop that", said)
    again = "Wallet", "--replace", site.sql("SELECT id FROM _mirror")[0][0]
    site.sql("GRANT analyst TO mirror")
    site.callback(site.sql, "REVOKE analyst FROM mirror")
    assert re.search(r"materialized view \S*copied\. Drop that", refusal(site, *again))
    site.sql("DROP MATERIALIZED VIEW copied")
    mirrored(site, *again)

    assert site.sql("TABLE total") == [(Decimal("1.5"),)]
    assert site.sql(described) == before


# Waiting


@pytest.mark.later_cases_long
@pytest.mark.parametrize("obstacle", ["reader", "view", "index being built"])
def test_an_attempt_that_has_to_wait_writes_no_row(site, obstacle):
    items = "items: dict[int, int] = dict.fromkeys(range(2_000), {})"
    succeeded(replace_with(site, WALLET, ["a: int = 1", "b: int = 1", items.format(1)]))
    site.sql("SET leftfold.mirror = on; INSERT INTO wallet SELECT generate_series(10, 2000), 1, 1")
    files = file_of(site, "wallet"), file_of(site, "wallet_items")
    with psycopg.connect(site.server.url, options=f"-c search_path={site.schema}") as other:
        if obstacle == "view":
            site.sql("CREATE VIEW v AS SELECT -b FROM wallet; ALTER VIEW v OWNER TO mirror")
            words = "cannot be created again"
        else:
            other.execute(
                "TABLE wallet" if obstacle == "reader" else "CREATE INDEX ON wallet_items (value)"
            )
            words = f"locked by process {other.info.backend_pid}"
        ((start,),) = site.sql("SELECT pg_current_wal_insert_lsn()")
        assert words in replace_with(site, WALLET, ["b: str = ''", items.format(2)]).stderr
        ((wal_bytes,),) = site.sql(f"SELECT pg_current_wal_insert_lsn() - '{start}'")
    assert (file_of(site, "wallet"), file_of(site, "wallet_items")) == files
    assert wal_bytes < 100_000


@pytest.mark.long
def test_readers_queue_only_once_behind_a_mirror_that_waits_for_a_dump(site, client):
    waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
    attempt = "SELECT state_change FROM pg_stat_activity WHERE application_name = 'leftfold mirror'"
    with psycopg.connect(site.server.url) as dump:
        dump.execute(f"TABLE {site.schema}.account")
        site.start(*WITHOUT_NOTE)
        site.says("problem", f"locked by process {dump.info.backend_pid}")
        ((first,),) = site.sql("SELECT now() + '1s'")

        def has_tried_again():
            assert site.sql(waiting) == [(0,)]
            return site.sql(f"{attempt} AND state = 'idle' AND state_change > '{first}'")

        wait_until(has_tried_again, "another attempt")
    site.shows("SELECT problem FROM _mirror", (None,))


@pytest.mark.long
def test_reports_that_always_overlap_do_not_keep_it_out(site, client):
    def report():
        while not is_done.is_set():
            site.sql("SELECT pg_sleep(0.8) FROM account LIMIT 1")

    reading = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND "
    is_done = threading.Event()
    with ThreadPoolExecutor() as pool:
        try:
            pool.submit(report)
            site.shows(reading + "clock_timestamp() - query_start > '0.35s'", (1,))
            pool.submit(report)
            site.start(*WITHOUT_NOTE)
            wait_until(lambda: "Dropped account.note" in site.output(), "the drop", site.output)
        finally:
            is_done.set()


# Triggers, policies and constraints


@pytest.mark.parametrize("event", ["UPDATE", "DELETE"])
def test_a_trigger_that_skips_a_row_is_refused(site, client, event):
    site.sql(TRIGGER.format("NULL").replace("AFTER INSERT OR UPDATE OR DELETE", f"BEFORE {event}"))
    write_notes(client, a="new")
    client.ask("b", Account.close())
    assert "A trigger on account keeps a row from equalling the state" in refusal(site)


def test_a_trigger_runs_and_one_that_fails_is_named(site, client):
    site.sql(
        "CREATE TABLE audit (note text);" + TRIGGER.format("INSERT INTO audit SELECT NEW.note")
    )
    write_notes(client, a="new")
    assert re.search(
        r"denied for table audit.*function \S*watch\(\).*SECURITY DEFINER", refusal(site)
    )
    site.sql("ALTER FUNCTION watch SECURITY DEFINER")
    mirrored(site)
    assert site.sql("TABLE audit") == [("new",)]


def test_policies_apply_to_readers_and_must_not_apply_to_the_mirror(site, client):
    site.sql(
        "ALTER TABLE account ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON account USING (key = 'a')"
    )
    write_notes(client, b="new")
    mirrored(site)
    assert notes(site)["b"] == "new"
    site.sql("ALTER TABLE account FORCE ROW LEVEL SECURITY")
    client.ask("b", Account.close())
    site.sql(re.search("Run (.*), or give", refusal(site))[1])
    mirrored(site)
    assert "b" not in notes(site)


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("statement", "words"),
    [
        (
            "ALTER TABLE account ADD CONSTRAINT c CHECK (length(note) < 2)",
            '"c". Drop that constraint',
        ),
        (
            "CREATE INDEX c ON account ((1 / (3 - length(note))))",
            r"value of the state: index \S*c\. Drop",
        ),
        ("CREATE RULE c AS ON UPDATE TO account DO NOTHING", "rules. Drop that"),
        (
            (
                "ALTER TABLE account ADD c int NOT NULL DEFAULT 0; "
                "ALTER TABLE account ALTER c DROP DEFAULT"
            ),
            '"c".*Give that column a default',
        ),
    ],
    ids=["check", "expression", "rule", "not null"],
)
def test_what_refuses_a_row_is_named_with_a_remedy(site, client, statement, words):
    site.sql(statement)
    write_notes(client, new="new")
    assert re.search(words, refusal(site))


@pytest.mark.long
def test_a_running_mirror_restores_what_an_administrator_has_dropped_or_retyped(site, client):
    site.start()
    wait_until(lambda: "Mirroring" in site.output(), "the first batch")
    site.sql("DROP TABLE account_lines; ALTER TABLE account DROP note, ALTER cents TYPE int")
    client.ask("a", Account.deposit(2**40))
    site.shows("SELECT cents, note FROM account WHERE key = 'a'", (2**40, "a"))
    assert site.sql("TABLE account_lines") == []


# Servers and roles


@pytest.mark.long
def test_a_warehouse_subscribes_to_all_tables(tmp_path):
    with (
        Postgresql(tmp_path) as server,
        Site(server, tmp_path) as site,
        psycopg.connect(server.url, autocommit=True) as admin,
        replica(site.directory, "mirrored:app") as running,
    ):
        admin.execute("ALTER SYSTEM SET wal_level = logical")
        admin.execute("CREATE DATABASE warehouse")
        server.restart()
        site.sql("CREATE PUBLICATION everything FOR ALL TABLES")
        client = site.enter_context(BlockingClient("127.0.0.1", running.port))
        write_notes(client, a="a", b="b")
        mirrored(site)
        site.sql("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
        warehouse = site.enter_context(
            psycopg.connect(server.url, dbname="warehouse", autocommit=True)
        )
        warehouse.execute(f"CREATE SCHEMA {site.schema}; SET search_path = {site.schema}")
        columns = f"""SELECT relname, string_agg(attname || ' ' || atttypid::regtype, ', ')
        FROM pg_class JOIN pg_attribute ON attrelid = oid AND attnum > 0
        WHERE relnamespace = '{site.schema}'::regnamespace AND relkind = 'r' GROUP BY 1"""
        for table, definition in site.sql(columns):
            warehouse.execute(f"CREATE TABLE {table} ({definition})")
        for table, key in ("account", "key"), ("account_lines", "_id"), ("_mirror", "id"):
            warehouse.execute(f"ALTER TABLE {table} ADD PRIMARY KEY ({key})")
        warehouse.execute(
            f"CREATE SUBSCRIPTION feed CONNECTION '{server.url}' PUBLICATION everything "
            "WITH (create_slot = false)"
        )
        site.sql("CREATE UNIQUE INDEX ON account (note)")
        write_notes(client, a="b", b="a", **{LONG_KEY: "long"})
        mirrored(site)
        client.ask(LONG_KEY, Account.close())
        mirrored(site, "Account", "--omit", "Account.pin")

        copied = lambda: warehouse.execute("SELECT key, note, pin FROM account").fetchall()
        wait_until(
            lambda: sorted(copied()) == [("a", "b", None), ("b", "a", None)],
            "the warehouse",
            server.log.read_text,
        )


@pytest.mark.long
def test_a_standby_is_passed_over_for_the_primary(site, client, tmp_path):
    with Postgresql(tmp_path) as standby:
        Path(standby.data, "standby.signal").touch()
        standby.restart()
        primary, site.url = site.url, standby.url
        assert "Name the primary in the URL" in refusal(site)
        site.url = primary.replace("@", f"@{urlsplit(standby.url).netloc.partition('@')[2]},")
        write_notes(client, a="new")
        mirrored(site)
    assert notes(site)["a"] == "new"


@pytest.mark.long
def test_a_publication_with_a_filter_is_named_with_a_remedy(site, client):
    site.sql("CREATE PUBLICATION rich FOR TABLE account WHERE (cents > 0)")
    site.callback(site.sql, "DROP PUBLICATION rich")
    client.ask("a", Account.deposit(1))
    assert "REPLICA IDENTITY FULL" in refusal(site)
    site.sql("ALTER TABLE account REPLICA IDENTITY FULL")
    mirrored(site)


@pytest.mark.long
def test_settings_that_are_meant_for_readers_do_not_stop_it(site, client):
    site.sql(TRIGGER.format("PERFORM pg_sleep(0.3)"))
    site.callback(site.sql, "ALTER ROLE mirror RESET ALL")
    for setting in (
        "statement_timeout = 250",
        "idle_in_transaction_session_timeout = 1",
        "default_transaction_read_only = on",
        "default_transaction_isolation = serializable",
        "search_path = ''",
    ):
        site.sql(f"ALTER ROLE mirror SET {setting}")
    write_notes(client, a="new")
    mirrored(site)
    assert notes(site)["a"] == "new"


@pytest.mark.long
def test_a_missing_privilege_is_named_with_a_remedy(site, client):
    site.sql("REVOKE TEMPORARY ON DATABASE postgres FROM PUBLIC")
    site.callback(site.sql, "GRANT TEMPORARY ON DATABASE postgres TO PUBLIC")
    assert "needs CREATE and TEMPORARY on the database" in refusal(site)


@pytest.mark.long
def test_it_leaves_no_setting_and_no_lock_in_a_pooler(site, client):
    pooler = site.enter_context(PgBouncer(site.server))
    site.url = pooler.url
    for note in "first", "second":
        write_notes(client, a=note)
        mirrored(site)
        assert notes(site)["a"] == note
    with pytest.raises(psycopg.Error, match="change that with a command"):
        pooler.call(f"DELETE FROM {site.schema}.account")
    assert pooler.call("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == [(0,)]


@pytest.mark.long
def test_mirrors_take_turns_behind_a_pooler(site, client):
    site.url = site.enter_context(PgBouncer(site.server)).url
    site.sql("SET leftfold.mirror = on; UPDATE _mirror SET problem = 'So nobody waits.'")
    first = site.start()
    wait_until(lambda: "Mirroring" in site.output(), "the first batch", site.output)
    site.start()
    wait_until(lambda: "Standing by" in site.output(), "a standby", site.output)
    write_notes(client, a="first")
    site.shows("SELECT note FROM account WHERE key = 'a'", ("first",))

    first.kill()
    write_notes(client, a="second")
    site.shows("SELECT note FROM account WHERE key = 'a'", ("second",))
    wait_until(lambda: site.output().count("Mirroring") == 2, "the standby's report", site.output)
