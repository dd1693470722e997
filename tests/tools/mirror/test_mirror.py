"""`leftfold mirror` beside real replicas, with a real PostgreSQL."""

import json
import os
import re
import signal
import threading
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import reduce
from random import Random

import psycopg
import pytest
from attrs import evolve
from mirrored import Account
from msgspec.inspect import type_info
from paths import APPS
from processes.cluster import cluster
from processes.command import leftfold
from processes.replica import DEADLINE_S, replica, wait_until
from services.external_services import Postgresql
from services.mirror_site import RELEASE, Site, replace_with

from leftfold import BlockingClient
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.config import TransportLimits
from leftfold.tools.metrics.prometheus import Collector
from leftfold.tools.mirror.column_types import column_type
from leftfold.tools.mirror.target import Target

pytestmark = pytest.mark.campaign
APP = "mirrored:app"
SMALL_SEGMENTS = evolve(TransportLimits.smallest(), segment_bytes=64 << 10)
FAR_EAST = timezone(timedelta(hours=23))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Postgresql(tmp_path_factory.mktemp("postgresql")) as server:
        yield server


@pytest.fixture
def site(server, tmp_path):
    with Site(server, tmp_path) as site:
        yield site


@pytest.fixture
def running(site):
    with replica(site.directory, APP) as running:
        yield running


@pytest.fixture
def client(running):
    with BlockingClient("127.0.0.1", running.port) as client:
        yield client


def status_of(directory):
    return json.loads(leftfold("status", directory, "--json").stdout)["mirrors"]


def test_it_follows_the_named_classes_without_the_omitted_fields(site, client):
    client.ask("ann", Account.deposit(5))
    site.start("Account", "--omit", "Account.pin", "--omit", "Account.lines.memo")
    site.shows("SELECT * FROM Account", ("ann", 5, "", 0, []))
    assert site.sql("SELECT to_regclass('login')") == [(None,)]
    for rate in ("1.0", "1.00"):
        client.ask("ann", Account.describe("", Decimal(rate)))
        site.shows("SELECT rate::text FROM account", (rate,))
    client.ask("ann", Account.add_lines(["a", "b"], 7))
    client.ask("ann", Account.remove_line("a"))
    site.shows(
        "SELECT to_jsonb(t) - '_id' FROM account_lines t",
        ({"key": "ann", "item_key": "b", "id": 7},),
    )
    with pytest.raises(psycopg.Error, match="change that with a command"):
        site.sql("DELETE FROM account")
    client.ask("ann", Account.close())
    site.shows("SELECT key FROM account UNION SELECT key FROM account_lines")


def test_a_large_dict_has_only_its_changed_rows_rewritten(site, client):
    site.start()
    client.ask("ann", Account.add_lines([*map(str, range(300))], 1))
    site.shows("SELECT count(*) FROM account_lines", (300,))
    for name, total in ("7", 299), ("8", 298):
        client.ask("ann", Account.remove_line(name))
        client.ask("ann", Account.add_lines(["9"], total))
        site.shows("SELECT count(*), max(id) FROM account_lines", (total, total))
    assert site.sql("SELECT count(DISTINCT xmin::text) FROM account_lines") == [(2,)]


def test_no_input_stops_it(site, client):
    def restored(text):
        return re.sub("\ufffd(....)", lambda match: chr(int(match[1], 16)), text)

    rng = Random(0)
    long_key = "".join(rng.choice("\0" * 20 + "abcdefghijklmnop") for _ in range(1_000))
    texts = ["\0", "\ufffd0000", "\\u0000\\N\t\r\n", long_key]
    site.start()
    site.shows("SELECT count(*) FROM account", (0,))
    for text in texts:
        client.ask(text, Account.describe(text, Decimal(1)))
        client.ask(text, Account.add_lines([text * 9], 1))
    site.shows("SELECT count(*) FROM account_lines", (len(texts),))
    rows = site.sql(
        "SELECT coalesce(whole_key, key), note, tags ->> 0, item_key "
        "FROM account JOIN account_lines USING (key) LEFT JOIN _mirror_long_keys USING (key)"
    )
    assert {tuple(map(restored, row)) for row in rows} == {
        (*[text] * 3, text * 9) for text in texts
    }

    client.ask(long_key, Account.close())
    client.ask("big", Account.raise_to(1_000))
    site.says("warning", "Account.cents is NULL for 1 actor, such as ''big''")
    assert site.sql("SELECT cents FROM account WHERE key = 'big'") == [(None,)]
    assert site.sql("SELECT * FROM _mirror_long_keys") == []
    client.ask("big", Account.raise_to(999))
    site.shows("SELECT cents, warning FROM account, _mirror WHERE key = 'big'", (10**999, None))


@pytest.mark.long
def test_an_idle_cluster_is_fresh_and_a_frozen_replica_is_not(site, running, client):
    client.ask("ann", Account.deposit(5))
    site.start()
    site.shows("SELECT fresh_at > log_time + '1s', problem FROM _mirror", (True, None))
    (status,) = status_of(site.directory)
    assert (status["writes"], status["problem"]) == (True, None)
    metrics = {family.name: family.samples for family in Collector(site.directory).collect()}
    assert [sample.value for sample in metrics["leftfold_mirror_problem"]] == [0]
    assert metrics["leftfold_mirror_lag_seconds"][0].labels == {"target": status["target"]}
    pid = running.pid("consensus")
    os.kill(pid, signal.SIGSTOP)
    try:
        site.says("problem", "stopped or frozen")
        assert site.sql("SELECT now() - fresh_at > '3s' FROM _mirror") == [(True,)]
    finally:
        os.kill(pid, signal.SIGCONT)
    site.shows("SELECT problem FROM _mirror", (None,))


@pytest.mark.long
def test_a_snapshot_reveals_and_repairs_a_wrong_copy(site, client):
    def snapshot():
        client.ask("ann", Account.deposit(1))
        assert leftfold("snapshot", "--dir", site.directory).returncode == 0

    site.start(MIRRORED_PROCESS="mirror")
    client.ask("ann", Account.drift())
    site.shows("SELECT note FROM account", ("mirror",))
    snapshot()
    site.says("warning", "its copy of Account differed")
    assert site.sql("SELECT note FROM account") == [("replica",)]
    snapshot()
    site.shows("SELECT warning, checked_index = log_index FROM _mirror", (None, True))


def test_it_refuses_a_restored_cluster_until_the_operator_consents(site, client):
    client.ask("ann", Account.deposit(5))
    backup, restored = site.folder / "backup.tar", site.folder / "restored"
    assert leftfold("backup", site.directory, backup, cwd=APPS).returncode == 0
    client.ask("bob", Account.deposit(1))
    assert site.once().returncode == 0
    assert leftfold("restore", backup, restored, cwd=APPS).returncode == 0

    refusal = site.once(directory=restored)
    assert refusal.returncode == 1 and "restored from" in refusal.stderr
    assert site.sql("SELECT count(*) FROM account") == [(2,)]
    consent = re.search(r"--replace (\w+)", refusal.stderr)[1]
    assert site.once("Account", "--replace", consent, directory=restored).returncode == 0
    assert site.sql("SELECT key FROM account") == [("ann",)]
    assert "another cluster" in site.once("Account", "--replace", consent).stderr


@pytest.mark.long
def test_it_drops_nothing_of_a_users_and_refuses_a_misspelled_name(site, client):
    assert "Did you mean Account.pin?" in site.once("Account", "--omit", "Account.pim").stderr
    assert site.once().returncode == 0
    site.sql("CREATE INDEX by_pin ON account (pin)")
    site.sql("CREATE VIEW v AS SELECT key FROM account WHERE pin > ''")
    site.sql("CREATE TABLE login (x int)")
    assert re.search(r"index \S*by_pin, view \S*v\b", site.once("Login").stderr)
    assert "is not the mirror's" in site.once("Account", "Login").stderr
    assert re.search(r"values: view \S*v\.", site.once("Account", "--omit", "Account.pin").stderr)
    site.says("problem", "account.pin")
    site.sql("DROP INDEX by_pin; DROP VIEW v")
    assert "Dropped account.pin" in site.once("Account", "--omit", "Account.pin").stdout


@pytest.mark.long
def test_views_and_omissions_survive_a_release_and_a_rollback(site):
    def release(header, *fields):
        source = RELEASE.format(
            header=header, name=header.split("(")[0], fields="\n    ".join(fields)
        )
        (site.folder / "shop.py").write_text(source)
        return replica(site.directory, "shop:app", app_directory=str(site.folder))

    site.cwd = site.folder
    with release("Wallet(Actor[str])", "balance: int = 3", "pin: str = 'x'"):
        leftfold("call", "Wallet", "ann", "open", "--dir", site.directory, cwd=site.cwd)
        site.start("Wallet", "--omit", "Wallet.pin")
        site.shows("SELECT * FROM wallet", ("ann", 3))
    site.sql("CREATE VIEW report AS SELECT sum(balance) FROM wallet")
    fields = "cents: Annotated[int, Was('balance')] = 3", "code: Annotated[str, Was('pin')] = 'x'"
    with release("Purse(Actor[str], was='Wallet')", *fields, "currency: str = 'EUR'"):
        site.shows(
            "SELECT to_jsonb(purse) FROM purse", ({"key": "ann", "cents": 3, "currency": "EUR"},)
        )
        with psycopg.connect(site.server.url) as reader:
            reader.execute(f"SELECT * FROM {site.schema}.purse")
            back = leftfold("upgrade", "--back", "--drop-values", "--dir", site.directory)
            assert back.returncode == 0, back.stderr
            site.says("problem", f"locked by process {reader.info.backend_pid}")
        site.shows("SELECT to_jsonb(wallet) FROM wallet", ({"key": "ann", "balance": 3},))
    assert site.sql("SELECT * FROM report") == [(3,)]


def test_the_sum_is_exact_through_kills_a_failover_and_a_trimmed_log(site, tmp_path):
    names, sums, stopping = [f"a{number}" for number in range(500)], [], threading.Event()
    balances = dict.fromkeys(names, 100)

    def transfer(client, rng):
        while not stopping.wait(0.02):
            pairs = [rng.sample(names, 2) for _ in range(50)]
            client.ask_many((payer, Account.transfer(payee, 1)) for payer, payee in pairs)
            for payer, payee in pairs:
                balances[payer] -= 1
                balances[payee] += 1

    def sample():
        while not stopping.wait(0.03):
            try:
                sums.extend(
                    site.sql("SELECT (SELECT sum(cents) FROM account), log_index FROM _mirror")
                )
            except psycopg.OperationalError:
                continue

    def advances():
        index = max(three.counters(id).get("commit_index", 0) for id in mirrors)
        site.shows(f"SELECT log_index > {index} FROM _mirror", (True,))

    def writer():
        def writes(id):
            (record,) = three.path(id).glob("mirror-*.json")
            return json.loads(record.read_text())["is_writing"]

        return wait_until(lambda: next(filter(writes, mirrors), None), "a writer", site.output)

    with cluster(tmp_path, APP, snapshot_log_bytes=50_000, limits=SMALL_SEGMENTS) as three:
        addresses = ",".join(f"{host}:{port}" for host, port in three.addresses)
        client = site.enter_context(BlockingClient.connect(addresses, deadline_s=DEADLINE_S))
        client.ask_many((name, Account.deposit(100)) for name in names)
        three.agree()
        mirrors = {id: site.start(directory=three.path(id)) for id in (1, 2, 3)}
        site.shows("SELECT sum(cents) FROM account", (50_000,))
        threads = [
            threading.Thread(target=transfer, args=(client, Random(0))),
            threading.Thread(target=sample),
        ]
        for thread in threads:
            thread.start()
        try:
            advances()
            mirrors[writer()].restart()
            advances()
            site.server.restart()
            advances()
            for victim in three.leader, writer:
                three.kill(id := victim())
                advances()
                three.start(id)
                three.wait_ready(id)
            advances()
            for mirror in mirrors.values():
                os.kill(mirror.process.pid, signal.SIGSTOP)
            paused_at = three.counters(three.leader())["commit_index"]
            for id in mirrors:
                is_trimmed = lambda id=id: three.counters(id)["log_first_index"] > paused_at + 100
                wait_until(is_trimmed, "a trimmed log")
            for mirror in mirrors.values():
                os.kill(mirror.process.pid, signal.SIGCONT)
            advances()
        finally:
            stopping.set()
            for thread in threads:
                thread.join()
        site.shows(
            'SELECT key, cents FROM account ORDER BY key COLLATE "C"', *sorted(balances.items())
        )
        assert all(mirror.check() for mirror in mirrors.values())
        client.close()
    indexes = [index for _, index in sums]
    assert {total for total, _ in sums} == {50_000}
    assert indexes == sorted(indexes) and len(set(indexes)) > 5
    assert "trimmed its log" in site.output() and "differed" not in site.output()


@pytest.mark.parametrize("address", ["postgresql://ann:pw@db/x", "postgresql://db/x?password=pw"])
def test_a_password_is_taken_only_from_the_environment(address, monkeypatch):
    with pytest.raises(OperatorError, match="has a password") as refusal:
        Target.parse(address, "leftfold")
    assert "pw" not in str(refusal.value)
    monkeypatch.setenv("SECRET", "pw")
    assert str(Target.parse(address.replace("pw", "$SECRET"), "leftfold")) == "db/x/leftfold"


@pytest.mark.long
def test_keys_and_columns_change_their_types_in_place(site):
    replace_with(site, "Wallet(Actor[int])", ["xmin: int = 1", "items: dict[int, int] = {1: 2}"])
    site.sql("CREATE INDEX mine ON wallet (_xmin); CREATE VIEW v AS SELECT -_xmin FROM wallet")
    fields = ["xmin: str = 'a'", "items: dict[str, int] = {'b': 2}"]
    assert re.search(r"view \S*v cannot", replace_with(site, "Wallet(Actor[str])", fields).stderr)
    site.sql("DROP VIEW v")
    assert replace_with(site, "Wallet(Actor[str])", fields).returncode == 0
    rows = site.sql("SELECT key, _xmin, item_key FROM wallet JOIN wallet_items USING (key)")
    assert rows == [("7", "a", "b")]
    assert site.sql("SELECT to_regclass('mine')") == [("mine",)]


@pytest.mark.long
def test_a_field_that_may_have_replaced_an_omitted_one_is_not_published(site):
    omit = "--omit", "Wallet.pin"
    replace_with(site, "Wallet(Actor[str])", ["pin: str = 'x'"], *omit)
    refusal = replace_with(site, "Wallet(Actor[str])", ["pin_hash: str = 'x'"], *omit)
    assert "may now be in Wallet.pin_hash" in refusal.stderr
    assert site.sql("SELECT * FROM wallet") == [("7",)]


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("hint", "fitting", "misfit"),
    [
        (int, 1 - 10**1_000, -(10**1_000)),
        (Decimal, Decimal("9E+131071"), Decimal("1E+131072")),
        (Decimal, Decimal("1E-16383"), Decimal("0E-16384")),
        (float, 5e-324, 2**53 + 1),
        (time, time.max, time(tzinfo=UTC)),
        (timedelta, timedelta(-2, 7, 1), "another type"),
        (datetime, datetime(2000, 1, 1, tzinfo=FAR_EAST), datetime.min.replace(tzinfo=FAR_EAST)),
        (list, ["..."], reduce(lambda inner, _: [inner], range(101), [])),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_value_is_stored_exactly_or_is_a_misfit(server, hint, fitting, misfit):
    column = column_type(type_info(hint))
    (text, null), misfits = column.texts([fitting, misfit])
    assert (null, misfits) == (r"\N", [1])
    assert server.call(f"SELECT '{text}'::{column.name}") == [(fitting,)]
