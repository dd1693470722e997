"""Every example in README.md and docs/ runs as a reader would type it, and prints what the page shows.

tests/support/documentation/manual.py types them. Each test here follows some pages, and does what their prose asks
of the reader in between. The only exceptions are in ELSEWHERE and NOT_RUN.
"""

import contextlib
import json
import re
import shlex
import shutil
import sys
import warnings
from collections import deque
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from urllib.request import urlopen

import pytest
import sharded_shop
from browsers.chromium import browser
from documentation.manual import PAGE, Reader, Step, assert_same, steps_of
from fix_engines.peers import SocketPeer
from imported_modules import imports_undone
from paths import ROOT
from processes.replica import shm_leftovers, wait_until
from processes.turns import CLUSTER_TURNS
from services.external_services import Nats, Postgresql, Redis
from services.s3 import mock_bucket

from leftfold import Actor, ActorFailed, App, BlockingClient, Folded, command
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.token_file import read_token_file
from leftfold.testing import AppWarning, Scenario
from leftfold.tools.cli import cli
from leftfold.tools.history.log_reader import open_history
from leftfold.tools.replicas.find_leader import find_leader, statuses
from leftfold.tools.replicas.local_cluster import Layout, free_ports
from leftfold.tools.terminal.spellings import with_positionals

ELSEWHERE = {
    r"api: ": "project/test_docstrings.py::test_the_example_runs",
    r"effects: # alarms.py": "system/test_outside.py::test_the_webhook_of_the_manual",
    r"cli: time_ns,": "tools/demo_traffic/test_order_table.py::test_the_example_is_right",
    r"installation: leftfold demo": "tools/commands/test_demo.py::test_orders_come_from_a_csv_file",
    r"README: make demo": "tools/commands/test_demo.py::test_of_three_replicas",
    r"determinism: leftfold quarantined": "simulated/test_differing_replicas.py::test_an_operator",
    r"(determinism|field-types): ": "project/test_examples.py::test_the_sample_errors",
    r"fix: \[DEFAULT": "system/protocols/test_fix_engines.py::test_quickfix_trades_with_the_settings_of",
    r"security: # The shop": "project/test_examples.py::test_the_sample_token_file",
    r"(browsers|access-control): (<!--|const |await |lamp\.)": (
        "system/web/test_browsers_guide.py::test_"
    ),
    r"mirror: ": "tools/mirror/test_mirror_guide.py::test_the_guide",
    r"own-routes: ": "system/web/test_own_routes_guide.py::test_",
    r"react-app: ": "runtime/web/script/test_npm_package.py::test_the_help_desk_of_the_guide",
    r"browsers: import ": "runtime/web/script/test_npm_package.py::test_the_component_of_the_guide",
    r"(README|deploy): pip install": "project/test_installation.py::test_an_installation",
    r"containers: (?!leftfold deploy)": "system/test_containers.py::test_",
    r"(browsers|membership|security): .*(bank-1:7[78]00|TOKEN=)": (
        "system/test_deployment.py::test_a_web_server_a_replacement_and_quorum_loss"
    ),
    r"(deploy|membership): leftfold run .*--member": (
        "system/test_deployment.py::test_all_machines_get_new_addresses"
    ),
    r"tests: .*(PYTHONPATH|generated_apps)": "generated/test_generated_apps.py::test_",
    r"tests: .*simulated_cluster": "simulated/test_campaigns.py::test_a_seed_repeats",
    r"tests: .*folded_comparison": "simulated/test_folded_comparison.py::test_fixed_seeds_agree",
    r"tests: .*access_model": "generated/test_access_model.py::test_seeded_histories",
    r"backup-restore: (age-keygen|leftfold \w+ .*\.tar\.age)": (
        "tools/backups/test_encryption.py::test_the_example_of_the_manual"
    ),
    r"repairs: leftfold (diff|.* Shipment)": "tools/commands/test_kept.py::test_the_values_go_back",
    (
        r"making-a-release: (cp|systemctl|leftfold upgrade( --back)?$)"
        r"|restoring: (systemctl|mv|sed|chown)|troubleshooting: leftfold \w+$"
    ): "system/test_systemd.py::test_the_runbook_of_",
    r"monitoring: # signups": "system/test_logs_and_spans.py::test_the_manual_follows_a_request",
    r"monitoring: # prometheus": "tools/metrics/test_prometheus.py::test_the_manuals_config",
    r"workers: leftfold effects": "system/test_effect_backlogs.py::test_a_class_is_given_up",
    r"forgetting: ": "system/test_forgetting.py::test_erasures_are_applied_again_by_the_manual",
    r"browsers: leftfold demo": "tools/commands/test_demo_web.py::test_",
    (
        r"deploy: (useradd|python3|/opt|cp|chown|systemctl|export)|membership: (sed|systemctl)"
        r"|deploy: (leftfold (members|status)|from pathlib)|backup-restore: (cd /opt|venv/)"
    ): "system/test_deployment.py::test_three_machines_by_the_manual",
}
"""Steps that another test runs, by a pattern for the page and the step's first line."""
NOT_RUN = {
    r"ARCHITECTURE: ": "a diagram and a list, not code",
    r"inspection: The median of": "sample output, which is made of timings",
    r"latency: ": "the same",
    r"deploy: (chmod|.*bank-routes)": "they need root; other tests run the unit's command",
    r"(README|tests): make test": "it is this suite",
    r"tests: make (sanitize|fuzz)": "each compiles all of the C; .ci/run runs the first",
    r"tests: make long": "it runs this suite's slowest tests, for an hour or more",
}
"""Blocks that no test runs, and why."""

STEPS = {name: steps_of(page) for name, page in PAGE.items()}
MODULES = re.findall(r"^# (\w+)\.py$", "".join(map(Path.read_text, PAGE.values())), re.MULTILINE)
FOLLOWED: set[str] = set()


def is_exempt(step: Step) -> bool:
    return any(re.match(pattern, str(step)) for pattern in ELSEWHERE | NOT_RUN)


def follows(*pages: str) -> pytest.MarkDecorator:
    """The test's reader has these pages ahead, and must finish them."""
    FOLLOWED.update(pages)
    return pytest.mark.parametrize("reader", [pages], indirect=True, ids=["+".join(pages)])


@pytest.fixture
def reader(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch) -> Iterator[Reader]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("BROWSER", "true")
    # A command that has replayed an old build leaves its importer installed, as it expects to exit.
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    for name in {*MODULES, "alarm", "helpers", "shop"}:  # Other tests have apps of the same names.
        monkeypatch.delitem(sys.modules, name, raising=False)
    steps = [step for page in request.param for step in STEPS[page] if not is_exempt(step)]
    reader = Reader(tmp_path, deque(steps))
    for step in STEPS["README"] + STEPS["clients"]:  # Other pages use their apps.
        if step.text.startswith(("# bank.py", "# ledger.py")):
            reader.save(step.text)
    reader.unused.clear()
    failures = request.session.testsfailed
    try:
        yield reader
        reader.stop()
        if request.session.testsfailed == failures:
            assert not reader.steps
            assert reader.unused - sys.modules.keys() == set()
    finally:
        reader.kill()
        for name, module in list(sys.modules.items()):
            is_ours = str(tmp_path) in str(getattr(module, "__file__", ""))
            if is_ours or (tmp_path / f"{name}.py").exists():
                del sys.modules[name]
    assert shm_leftovers(tmp_path / "leftfold-data") == []


def connect(reader: Reader, port: str = "7700") -> BlockingClient:
    return BlockingClient(port=int(reader.actual[port]))


def state(reader: Reader, actor: str, key: str, directory: str = "leftfold-data") -> dict:
    return json.loads(reader.run(f"leftfold state {actor} {key} --dir {directory}"))["state"]


def wait_for_cluster() -> dict:
    """Watch `leftfold up` until its three replicas are in step, and return the member list."""

    def in_step() -> dict | None:
        with contextlib.suppress(OperatorError):
            leader, cluster = find_leader(Layout.load(Path("leftfold-cluster")).addresses)
            matches = [member["match"] for member in cluster["members"] if member["heard"]]
            if matches == [cluster["commit"]] * 3 and len(statuses(leader, cluster)) == 3:
                return cluster
        return None

    return wait_until(in_step, "three replicas")


def test_nothing_is_left_out():
    steps = [step for page in STEPS.values() for step in page]

    assert [str(s) for s in steps if s.page not in FOLLOWED and not is_exempt(s)] == []
    for pattern in ELSEWHERE | NOT_RUN:
        assert any(re.match(pattern, str(step)) for step in steps), f"{pattern} is obsolete"
    for test in ELSEWHERE.values():
        file, _, name = test.partition("::")
        assert f"def {name}" in (ROOT / "tests" / file).read_text(), test


@pytest.mark.campaign
def test_the_commands_that_are_not_typed_here_have_valid_options():
    for step in (step for page in STEPS.values() for step in page if is_exempt(step)):
        if step.language == "sh" and (typed := re.match(r"\S*leftfold (\S+ .*)", step.text)):
            arguments = shlex.split(re.sub(r"--config \S+", "bank:app", typed[1]), comments=True)
            cli.parse_args(with_positionals(cli, arguments), exit_on_error=False, print_error=False)


@pytest.mark.campaign
@follows("README", "inspection", "sql", "making-a-release", "troubleshooting")
def test_the_bank_and_its_history(reader: Reader):
    reader.follow(until="leftfold log")
    # A client does not wait for the entry that closes its session.
    wait_until(lambda: open_history(Path("leftfold-data")).last >= 5, "the session is closed")
    reader.follow(until="leftfold sql")
    reader.actual["14:00"] = f"{datetime.now():%F %T.%f}"
    reader.follow(until="select price")
    for _ in range(2):  # tools/sql/test_object_tables.py runs these on an order book.
        assert reader.steps.popleft().language == "sql"
    reader.follow()

    assert state(reader, "Account", "alice") == {"cents": 70}
    assert Path("my-app/leftfold.toml").exists()


@pytest.mark.campaign
@follows("tutorial")
def test_the_tutorial(reader: Reader):
    reader.follow(until="leftfold state Lot")
    reader.kill()
    reader.run("leftfold run auction:app")
    CLUSTER_TURNS.wait()
    reader.follow(until="leftfold up")
    with browser() as chromium:
        port = reader.actual["8080"]
        eve, fay = (
            chromium.open(f"http://127.0.0.1:{port}/?user={name}") for name in ("eve", "fay")
        )

        def outbid_bob():
            shows = "[...document.querySelectorAll('output')].map(shown => shown.value).join() === "
            eve.wait("document.querySelector('output').value === '150'")
            eve.run("document.querySelector('button').click()")
            eve.wait(shows + "'160,840,live'")
            fay.wait(shows + "'160,1000,live'")

        outbid_bob()
        reader.stop()

        reader.reused["8080"] = port
        reader.follow(until="sed -i 's/127")
        wait_for_cluster()
        for host, port in Layout.load(Path("leftfold-cluster")).addresses:
            reader.actual[f"{host}:7700"] = f"{host}:{port}"
        reader.follow(until="leftfold state Wallet")
        outbid_bob()
        wait_for_cluster()
        reader.follow(until="sed -i 's/change")

        page = chromium.open(reader.servers[-1].wait_for(r"http://127\.0\.0\.1:\d+/[\w-]+/")[0])
        for rows, text in (("#actors .row", "ann"), ("#fields .row", "cents")):
            row = f"[...document.querySelectorAll('{rows}')].find(r => /{text}/.test(r.innerText))"
            page.wait(f"{row}.click() || true")
        page.wait("document.querySelector('#detail h2').innerText.includes('150')")
        page.wait(
            "[...document.querySelectorAll('.line.ran')].some(l => /refund/.test(l.innerText))"
        )
        reader.stop(1)

    old_build = wait_for_cluster()["build"]
    reader.follow(until="# outbid.py")
    wait_until(lambda: wait_for_cluster()["build"] != old_build, "the new build is active")
    reader.follow()
    reader.unused -= {"book", "venue"}  # The page's test imports them.


@pytest.mark.campaign
@follows("actors", "testing")
def test_plain_actors(reader: Reader):
    reader.follow(until="# test_release.py")
    Path("released").mkdir()
    shutil.copy("market.py", "released")
    reader.follow()


@pytest.mark.campaign
@follows("domain-models")
def test_a_domain_model(reader: Reader):
    (book,) = [step for step in STEPS["tutorial"] if step.text.startswith("# book.py")]
    reader.save(book.text)
    reader.follow()


@pytest.mark.campaign
@follows("teams")
def test_a_team(reader: Reader):
    with imports_undone():
        reader.follow()
    reader.unused -= {"__init__", "bookings", "migrations"}  # The App's module imports them.
    assert open_history(Path("staging-data")).identity.app == "stays.app:app"


@pytest.mark.campaign
@follows("peaks")
def test_measuring_capacity_and_rehearsing_a_peak(reader: Reader):
    reader.follow()


@pytest.mark.campaign
@follows("ticket-sale")
def test_the_ticket_sale(reader: Reader):
    reader.follow()
    with browser() as chromium:
        ann, bob = (chromium.open(f"http://127.0.0.1:{reader.actual['8080']}") for _ in range(2))
        for name, page in ("ann", ann), ("bob", bob):
            page.wait("window.login?.onsubmit != null")
            page.run(f"guest.value = '{name}'; login.requestSubmit()")
            page.wait("shows.textContent.includes('100 of 100')")
        for card, status, free in ("declined", "declined", 100), ("accepted", "paid", 98):
            ann.run("shows.firstChild.requestSubmit()")
            ann.wait("orders.firstChild?.dataset.status === 'held'")
            ann.run(f"orders.firstChild.card.value = '{card}'; orders.firstChild.requestSubmit()")
            ann.wait(f"orders.firstChild.dataset.status === '{status}'")
            bob.wait(f"shows.textContent.includes('{free} of 100')")
        assert (bob.run("orders.children.length"), ann.errors, bob.errors) == (0, [], [])
    assert reader.servers[1].log.read_text().count("5000 cents charged") == 1


@pytest.mark.campaign
@follows("jobs")
def test_jobs_and_backfills(reader: Reader):
    reader.follow()

    class User(Actor[str]):
        city: str = ""

        @command
        def move(self, city: str) -> None:
            self.city = city

    import addresses

    fold = Folded(App(actors=[User]))
    fold.at(User, "ann").move("Oslo")
    fold.upgrade(addresses.app)
    fold.at(addresses.User, "bob").move("Rome")
    fold.advance()
    cities = [fold.actor(addresses.Address, name).city for name in ("ann", "bob")]
    assert cities == ["Oslo", "Rome"]


WALLETS = """
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from leftfold import Actor, App, command, migration, timer

@dataclass
class Hold:
    euros: Decimal
    shop: str

class Wallet(Actor[str]):
    cents: int = 0
    holds: dict[datetime, Hold] = {}

    @command
    def add(self, cents: int) -> None:
        self.cents += cents
"""
BEFORE_THE_DAMAGE = """
    @command
    def use(self) -> None:
        for day, euros in enumerate(("9.5", "0.125"), 1):
            self.holds[datetime(2030, 1, day, tzinfo=UTC)] = Hold(Decimal(euros), "bakery")
        self.context.set_timer(Wallet.remind("top up"), after=timedelta(days=30))

    @timer
    def remind(self, text: str) -> None: ...

app = App(actors=[Wallet], strict_releases=True)
"""
THE_DAMAGE = """
@migration
def tidy() -> None:
    for wallet in Wallet.all():
        wallet.cents -= wallet.cents % 100
        wallet.holds.clear()

app = App(actors=[Wallet], strict_releases=True, removed=["Wallet.remind"])
"""


@pytest.mark.campaign
@follows("repairs")
def test_repairs(reader: Reader):
    reader.follow(until="# wallets.py")
    assert state(reader, "Account", "alice") == {"cents": 105}
    reader.stop()
    shutil.rmtree("leftfold-data")

    for source, calls in (BEFORE_THE_DAMAGE, ["add 1234", "use"]), (THE_DAMAGE, ["add cents=-200"]):
        Path("wallets.py").write_text(WALLETS + source)
        reader.run("leftfold run wallets:app")
        for words in calls:
            reader.run(f"leftfold call Wallet ann {words}")
        reader.stop()
    reader.follow(until="leftfold sql")
    reader.run("leftfold run wallets:app")
    reader.run("leftfold call Wallet bob add 7")
    reader.follow()
    reader.run("leftfold call Wallet repair --each --reason again")
    for job in json.loads(reader.run("leftfold jobs --json"))["jobs"]:
        reader.run(f"leftfold jobs --wait {job['id']}")

    applied = "select key, fields from commands where via = 'operator' and status = 'OK'"
    rows = json.loads(reader.run(f"leftfold sql {shlex.quote(applied)} --json"))
    assert {"cents_before": 1234} in [row["fields"] for row in rows if row["key"] == "ann"]
    ann, bob = (state(reader, "Wallet", key) for key in ("ann", "bob"))
    assert (ann["cents"], bob["cents"]) == (1034, 7)
    assert ann["holds"] == {
        "2030-01-01T00:00:00Z": {"euros": "9.5", "shop": "bakery"},
        "2030-01-02T00:00:00Z": {"euros": "0.125", "shop": "bakery"},
    }


@pytest.mark.campaign
@follows("message-classes", "schema-migration")
def test_message_classes_and_versions(reader: Reader):
    reader.follow()

    class Account(Actor[str]):
        euros: Decimal = Decimal(0)

        @command
        def deposit(self, euros: int) -> None:
            self.euros += euros

    import accounts

    scenario = Scenario(App(actors=[Account]))
    scenario.ask("ann", Account.deposit(2))
    with pytest.warns(AppWarning, match="W206"):  # The guide's class has no `deposit`.
        scenario.upgrade(accounts.app)
    assert scenario.at(accounts.Account, "ann").balance() == 200
    with warnings.catch_warnings(action="ignore", category=AppWarning):  # Now `balance` is gone.
        scenario.roll_back()
    assert scenario.actor(Account, "ann").euros == 2

    class User(Actor[str]):
        name: str = ""
        city: str = ""

        @command
        def move(self, city: str) -> None:
            self.city = city

    import users

    scenario = Scenario(App(actors=[User]))
    scenario.ask("ann", User.move("Oslo"))
    with pytest.warns(AppWarning, match="W206"):  # The guide's class has no `move`.
        scenario.upgrade(users.app)
    assert scenario.at(users.Address, "ann").show() == "Oslo"


@pytest.mark.campaign
@follows("recipes")
def test_recipes(reader: Reader):
    reader.follow(until="# plans.py")
    article, search = reader.names["Article"], reader.names["search"]
    scenario = Scenario(App(actors=[article], functions=[search]))
    scenario.given(1, article(words=frozenset({"raft", "python"})))
    scenario.given(2, article(words=frozenset({"python"})))
    assert scenario.query(search(frozenset({"python"}))) == [2, 1]
    assert scenario.query(search(frozenset({"python", "raft"}))) == [1]
    reader.follow()


@pytest.mark.campaign
@follows("simulation")
def test_simulation(reader: Reader):
    reader.follow()


@pytest.mark.campaign
@follows("clients", "python-clients")
def test_clients(reader: Reader):
    reader.follow()
    reader.unused.remove("service")  # Its test imports it, in another process.


@pytest.mark.campaign
@follows("bulk-load")
def test_a_bulk_load(reader: Reader):
    reader.follow()

    assert state(reader, "Customer", "7") == {"email": "ann@example.com", "since": "2026-01-31"}


@pytest.mark.campaign
@follows("redis")
def test_redis_clients(reader: Reader):
    reader.follow(until="from redis.sentinel")
    reader.actual |= dict.fromkeys(("6380", "6381"), reader.actual["6379"])
    reader.follow()


@pytest.mark.campaign
@follows("configuration", "containers", "deploy")
def test_settings_and_deployment_files(reader: Reader):
    for start in ("leftfold deploy kubernetes", "leftfold deploy systemd"):
        reader.follow(until=start)
        shutil.rmtree("deploy")
    reader.actual["/mnt/backups"] = str(reader.directory)
    reader.follow()


@pytest.mark.campaign
@follows("browsers")
def test_browsers(reader: Reader):
    reader.follow(until="leftfold run leftfold.actors.game")
    lamps = dict(reader.actual)
    for example in ("game", "cards"):
        reader.follow(until=f"leftfold run leftfold.actors.{example}")
        reader.take_step()
        reader.stop(1)
        reader.actual = dict(lamps)
    reader.follow()

    Path("dist").mkdir()
    Path("dist/index.html").write_text("the only page")
    reader.run("leftfold web lamps:app --port 8080")
    assert reader.run("curl 127.0.0.1:8080/lots/lamp -H 'Accept: text/html'") == "the only page"
    assert 'paginate(query: "latest"' in reader.run("leftfold types chat:app")


@pytest.mark.campaign
@follows("fix")
def test_fix(reader: Reader):
    reader.follow(until="leftfold run")
    Path("leftfold.toml").write_text(Path("leftfold.toml").read_text().replace("9878", "0"))
    reader.follow()

    port = reader.servers[0].wait_for(r"For FIX on 127\.0\.0\.1:(\d+)")[1]
    with SocketPeer(int(port)) as bank:
        assert bank.log_on("554=change me|")[35] == "A"
        bank.send("D", "11=1|55=EUR/USD|54=1|38=1000|")
        assert bank.next(35, 151) == ("8", "1000")


@pytest.mark.campaign
@follows("effects")
def test_effects(reader: Reader):
    reader.follow(until="leftfold effects")
    from mailing import User

    with connect(reader) as client:
        client.at(User, "ann").register("ann@example.com")
        wait_until(lambda: state(reader, "User", "ann")["receipt"], "the worker has sent it")
        reader.stop(1)
        client.at(User, "bob").register("bob@example.com")
    reader.actual["KEY"] = re.search(r"[0-9a-f-]{36}", reader.run("leftfold effects --json"))[0]
    reader.follow()

    wait_until(lambda: state(reader, "User", "bob")["receipt"] == "not sent", "it is given up")
    reader.unused.remove("refunds")  # tools/commands/test_work.py runs it.


@pytest.mark.campaign
@follows("events-and-timers")
def test_events_and_timers(reader: Reader):
    reader.follow()


@pytest.mark.campaign
@follows("access-control")
def test_access_control(reader: Reader):
    reader.follow()


@pytest.mark.campaign
@follows("tenants")
def test_tenants(reader: Reader):
    reader.follow()
    name_for, fold = reader.names["name_for"], reader.names["fold"]
    with reader.names["backend"]:
        for role, issued_s in ("admin", 1), ("member", 3), ("admin", 2):
            name_for({"sub": "cy", "org": "acme", "role": role, "iat": issued_s})
        for role in "member", None:
            name_for({"sub": "di", "org": "acme", "role": role, "iat": 1})
    acme = state(reader, "Org", "acme")
    assert "user:di" not in acme["members"]
    assert "user:cy" in acme["members"] and acme["admins"] == ["user:ann"]

    reader.names["acme"].set_webhook("https://hooks.example")
    doc = reader.names["acme"].write("More")
    assert json.loads(fold.effects[0].body) == {"doc": str(doc)}


@pytest.mark.campaign
@follows("debugging")
def test_debugging(reader: Reader):
    reader.follow(until="Tab.pay_share failed")
    (replica,) = reader.servers
    replica.wait_for("To debug it")
    without_times = re.sub(r"(?m)^\S+Z ", "", replica.log.read_text())
    assert_same(f"...{reader.steps.popleft().text.strip()}...", without_times)
    reader.follow(until="leftfold parked")
    reader.stop()
    shutil.rmtree("leftfold-data")

    reader.save(
        "# alarm.py\n"
        "from leftfold import Actor, App, command, timer\n"
        "class Alarm(Actor[str]):\n"
        "    @command\n"
        "    def set(self) -> None: self.context.set_timer(Alarm.ring(), after_ns=0)\n"
        "    @timer\n"
        "    def ring(self) -> None: raise ValueError\n"
        "app = App(actors=[Alarm])\n"
    )
    reader.run("leftfold run alarm:app")
    from alarm import Alarm

    def parked_ids() -> list[str]:
        return re.findall(r'"id": ?(\d+)', reader.run("leftfold parked --json"))

    with connect(reader) as client:
        client.at(Alarm, "a").set()
    wait_until(parked_ids, "the timer is parked")
    reader.follow(until="leftfold parked --discard")
    reader.actual["1476395008"] = wait_until(parked_ids, "it is parked again")[0]
    reader.follow()

    assert parked_ids() == []


@pytest.mark.campaign
@follows("export")
def test_export(reader: Reader, tmp_path: Path, monkeypatch):
    with Nats(tmp_path) as nats, Redis(tmp_path) as redis, Postgresql(tmp_path) as postgresql:
        redis.call("config_set", "requirepass", "secret")
        redis.url = redis.url.replace("//", "//:secret@")
        monkeypatch.setenv("PASSWORD", "secret")
        reader.actual |= {
            "nats://127.0.0.1:4222": nats.url,
            "redis://:$PASSWORD@127.0.0.1": redis.url.replace("secret", "$PASSWORD"),
            "postgresql://bank@127.0.0.1/reports": postgresql.url,
        }
        reader.follow(until="# formats.py")
        wait_until(lambda: nats.count("ledger_events") and redis.count("ledger_events"), "streams")
        wait_until(lambda: postgresql.call("SELECT to_regclass('ledger_events')")[0][0], "a table")
        query = re.search(r"`(SELECT .*?)`", PAGE["export"].read_text())[1]
        assert wait_until(lambda: postgresql.call(query), "a row") == [("alice", 100)]
        reader.stop(3)
    reader.follow()

    assert state(reader, "Account", "ann") == {"cents": 7}


@pytest.mark.campaign
@follows("sharding")
def test_sharding(reader: Reader):
    reader.follow(until="nats-server")
    (port,) = free_ports("127.0.0.1", 1)
    program, *options = shlex.split(reader.steps.popleft().text)
    program = shutil.which(program, path=Path(sys.executable).parent) or program
    reader.start(program, [program, *options, "-p", str(port)]).wait_for("Server is ready")
    reader.actual["nats://127.0.0.1"] = f"nats://127.0.0.1:{port}"
    reader.follow()

    account = reader.names["Account"]
    with connect(reader, "7701") as east, connect(reader, "7702") as west:
        west.at(account, "west/bob").open(0)
        ann = east.at(account, "east/ann")
        ann.open(100)
        ann.wire("west/bob", 30)
        ann.wire("west/nobody", 50)
    wait_until(lambda: state(reader, "Account", "east/ann", "east")["cents"] == 70, "the refund")
    assert state(reader, "Account", "west/bob", "west")["cents"] == 30


@pytest.mark.campaign
@follows("restoring")
def test_the_runbook_of_a_restore(reader: Reader, tmp_path: Path):
    def call(port: str, words: str) -> str:
        return reader.run(f"leftfold call Account {words} --connect 127.0.0.1:{port}")

    def carry(sender: str, receiver: str, *ports: str) -> None:
        out, back = (f"shop:app --once --connect 127.0.0.1:{port}" for port in ports)
        reader.run(f"leftfold export {out} --to {nats.url} --as {sender} --posts-to {receiver}")
        reader.run(f"leftfold import {back} --from {nats.url} --stream {sender}_to_{receiver}")

    def streams(port: str) -> dict:
        return json.loads(reader.run(f"leftfold streams --json --connect 127.0.0.1:{port}"))

    shutil.copy(sharded_shop.__file__, "shop.py")
    bank = Path("bank.txt")
    bank.touch()
    with Nats(tmp_path) as nats:
        reader.actual |= {
            "nats://127.0.0.1": nats.url,
            nats.url: nats.url,
            "/mnt/backups": "backups",
            "/var/lib/bank/data": "east",
            "/var/lib/bank/restored": "east-2",
            "bank:app": "shop:app",
        }
        reader.run("leftfold run shop:app --dir west --port 7702")
        reader.run("leftfold run shop:app --dir east --port 7701")
        reader.run("leftfold work shop:app --connect 127.0.0.1:7701")
        call("7701", "east/ann open cents=100")
        call("7702", "west/bob open cents=100")
        reader.run("leftfold export shop:app --connect 127.0.0.1:7701 --to events.jsonl --once")
        (reader.actual["OLD-HOLD"],) = streams("7701")["holds"]
        reader.actual["14:00"] = str(open_history(Path("east")).last)
        reader.run("leftfold backup east backups --keep all")

        call("7701", "east/ann refund order=A17")
        call("7701", "east/ann wire to=west/bob cents=30")
        call("7702", "west/bob wire to=east/nobody cents=5")
        release = "leftfold streams --connect 127.0.0.1:7701 --release 'posts to west'"
        reader.run(release, must_succeed=False)
        assert "posts to west" in streams("7701")["holds"]
        carry("west", "east", "7702", "7701")
        carry("east", "west", "7701", "7702")
        wait_until(bank.read_text, "the refund is paid")
        reader.stop(2)

        # The appendix's steps go between those for a single cluster.
        restore, *rest = reader.steps
        export, reconcile, last = rest[:3], rest[3:5], rest[5:7]
        reconnect, reconcile_posts = rest[7:11], rest[11:]
        reader.steps = deque([restore, *reconnect, *export, *reconcile, *reconcile_posts, *last])
        reader.take_step()
        assert "1 post sent" in reader.run("leftfold restore backups --to 14:00 --later east")
        reader.run("leftfold run shop:app --dir east-2 --port 7701")
        reader.actual |= {"7700": reader.actual["7701"], "/var/lib/bank/data": "east-2"}
        reader.follow(until="leftfold streams")
        wait_until(lambda: len(streams("7701")["holds"]) == 3, "the new export has begun")
        reader.follow()
        reader.run("leftfold work shop:app --connect 127.0.0.1:7701")
        call("7701", "east/ann refund order=A17")
        wait_until(lambda: len(bank.read_text().split()) == 2, "the refund is sent again")
        wait_until(
            lambda: any(each["repeated"] for each in streams("7702")["sources"].values()),
            "the second return is skipped",
        )
        assert len(set(bank.read_text().split())) == 1
        assert bank.read_text().split()[0] in Path("forgotten.jsonl").read_text()
        assert call("7701", "east/ann balance").strip() == "70"
        assert call("7702", "west/bob balance").strip() == "130"
        reader.stop()


@pytest.mark.campaign
@follows("running", "backup-restore", "membership", "monitoring", "console")
def test_operations(reader: Reader, tmp_path: Path, monkeypatch):
    reader.follow(until="leftfold up")
    reader.stop(1)
    reader.follow(until="leftfold members")
    wait_for_cluster()
    reader.follow(until="leftfold transfer")
    transfer = reader.steps.popleft().text  # On a stalled machine, an election can overtake it.
    wait_until(lambda: "leads, in term" in reader.run(transfer, must_succeed=False), "a transfer")
    while reader.steps[0].page == "running":
        wait_for_cluster()
        reader.take_step()
    reader.stop(1)
    shutil.rmtree("leftfold-cluster")
    reader.run("leftfold run bank:app")
    now = f"{datetime.now():%F %T.%f}"
    reader.actual |= {"/mnt/backups": "backups", "1h": "5s", "2026-12-23 14:00": now}
    with mock_bucket(tmp_path, monkeypatch):
        reader.follow(until="leftfold backup leftfold-data now.tar")
    reader.stop(1)
    reader.follow(until="leftfold survivors")
    shutil.rmtree("restored")
    reader.actual |= {"data": "leftfold-data", "10.0.0.1": "127.0.0.1"}
    reader.follow()

    with urlopen(f"http://127.0.0.1:{reader.actual['9464']}/metrics") as response:
        assert b"leftfold_" in response.read()


@follows()
def test_the_sample_errors(reader: Reader):
    reader.save("# helpers.py\nimport time\n\n\ndef stamp(): return time.perf_counter()\n")
    reader.save(
        "# shop.py\n"
        "import helpers\n"
        "from leftfold import Actor, App, command\n"
        "class Ledger(Actor[str]):\n"
        "    cents: dict[str, int] = {}\n"
        "    @command\n"
        "    def split(self) -> None: self.cents['ann'] = 25 / 2\n"
        "    @command\n"
        "    def stamp(self) -> float: return helpers.stamp()\n"
        "app = App(actors=[Ledger])\n"
    )
    from shop import Ledger, app

    for page, message in (("determinism", Ledger.stamp()), ("field-types", Ledger.split())):
        with pytest.raises(ActorFailed) as failure:
            Folded(app).ask("main", message)
        sample = STEPS[page][0]
        printed = str(failure.value).replace(f"{reader.directory}/", "")
        assert_same("..." + re.sub(r"(?<=index )\d+|(?<=:)\d+", "...", sample.text), f"{printed}\n")


def test_the_sample_token_file(tmp_path: Path):
    (tmp_path / "tokens").write_text(STEPS["security"][-1].text)
    tokens = read_token_file(tmp_path / "tokens")

    assert [(token.name, token.role) for token in tokens] == [
        ("shop", "client"),
        ("ann", "operator"),
    ]
