"""What `schema check`, `upgrade --check` and `upgrade --wait` tell a team."""

import json
import time
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica
from samples.accounts import account, migration, upcaster
from samples.releases import IMPORTS
from samples.written_log import WrittenLog

from leftfold import BlockingClient, Folded
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.builds.source_warnings import code_of, refuse_imports_outside
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.build_names import Build
from leftfold.testing import UpgradeRefused, import_release
from leftfold.tools.cli import call
from leftfold.tools.commands.parts import upgrade_wait
from leftfold.tools.commands.parts.upgrade_wait import obstacle_to

APP = "stays:app"
TRIPLE, ADD = "fields['cents'] *= 3", "fields['cents'] += 1"
PAY = "    @command\n    def pay(self) -> None:\n        self.cents += FEE\n"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.dont_write_bytecode", True)


def write(name, text):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def save(source, options=""):
    app = f"app = App(actors=[Account], strict_releases=True, {options})"
    write("stays/__init__.py", f"{IMPORTS}{source}\n{app}\n")


def versioned(*steps, body=""):
    upcasters = "".join(upcaster(code, version) for version, code in enumerate(steps))
    return account(body=body + upcasters, options=f", version={len(steps)}")


@pytest.fixture
def schema(capsys):
    """Runs a subcommand on this source, and returns its warnings and errors."""

    def run(command, source, options=""):
        save(source, options)
        with imports_undone():
            code = call(["schema", command, APP])
        lines = capsys.readouterr().out.splitlines()
        said = "\n".join(line for line in lines if line.startswith(("warning", "error")))
        assert code == said.startswith("error")
        return said

    return run


@pytest.mark.campaign
def test_an_upcaster_stays_as_it_has_run(schema):
    schema("freeze", versioned(TRIPLE))
    assert not schema("check", versioned('fields[ "cents" ] *= (3)  # Reformatted.', ADD))
    assert "warning: Account.from_0 has changed" in schema("check", versioned(f"{TRIPLE}; {ADD}"))
    assert "error: Account.from_0 has run" in schema("freeze", versioned(ADD, TRIPLE))


@pytest.mark.parametrize("edit", [("RATE = 3", "RATE = 4"), ("n * RATE", "n + RATE")])
def test_so_does_what_it_uses(schema, edit):
    source = "RATE = 3\ndef scaled(n): return n * RATE\n"
    source += versioned("fields['cents'] = scaled(fields['cents'])")
    schema("freeze", source)
    assert "has changed" in schema("check", source.replace(*edit))


def test_a_file_without_conversions_is_still_up_to_date(schema, capsys):
    schema("freeze", versioned(TRIPLE))
    saved = json.loads(Path("schema.json").read_text())
    for actor in saved["actors"].values():
        del actor["conversions"]
    write("schema.json", json.dumps(saved))
    with imports_undone():
        assert call(["schema", "check", APP]) == 0
    assert capsys.readouterr().out == "App 'app' can read all stored data.\n"


def test_an_upcaster_that_could_overtake_a_migration_is_named(schema):
    bonus = migration("bonus", "each.cents += 1")
    schema("freeze", account() + bonus)
    source = versioned(TRIPLE) + bonus
    assert 'after="bonus"' in schema("check", source)
    assert not schema("check", source.replace("from_version=0", 'from_version=0, after="bonus"'))


def test_functions_in_other_files_are_included_and_ordered(schema):
    schema("freeze", account("note: str = ''"))
    other = f"{IMPORTS}from stays import Account\n" + migration("late", "each.cents += 1")
    write("stays/tests/data.py", other.replace("late", "sample"))
    write("stays/more.py", other + "@invariant\ndef is_sound(): return True\n")
    said = schema("check", account(options=", removed='note'"))
    assert "error: The migration late" in said and "warning: The invariant is_sound" in said
    assert "sample" not in said

    source = account("note: str = ''") + "from stays.more import late, is_sound\n"
    assert "Declare their order" in schema("check", source + migration("next", "pass"))
    assert not schema("check", source + migration("next", "pass", "(after='late')"))


POLICY = """
Plan = Enum("Plan", "FREE")
Stored = Enum("Stored", "ONE")

@dataclass
class Policy:
    price: Annotated[int, Was("cents")] = 0

@dataclass
class Shown:
    plans: dict[str, list[Plan]]
    size: Literal["s"] = "s"
""" + account(
    "stored: Stored = Stored.ONE",
    "    @command\n    def put(self, policy: Policy) -> tuple[Policy, Shown]: ...",
)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ('"FREE"', '"FREE PRO"', "Plan.PRO is new"),
        ('"ONE"', '"ONE TWO"', ""),
        ("class Policy:", "class Policy:\n    deposit: int = 0", "sends it back"),
        ("    size:", "    more: int = 0\n    size:", ""),
        ('["s"]', '["s", "m"]', "Shown.size may now be"),
        ("Shown]:", "Shown] | None:", "older clients read only"),
        ("    plans: dict[str, list[Plan]]", "", "cannot read Shown"),
        ("price: Annotated[int, Was(", 'net: Annotated[int, Was("price", ', ""),
        ('Annotated[int, Was("cents")]', "int", "know it as cents"),
        ('price: Annotated[int, Was("cents")]', "cents: int", 'Keep price with Was("cents")'),
    ],
)
def test_what_breaks_older_clients(schema, old, new, expected):
    schema("freeze", POLICY)
    said = schema("check", POLICY.replace(old, new))
    assert expected in said if expected else not said
    assert 'Was("price")' not in said


def test_a_setting_is_no_default_for_an_argument(schema):
    method = "    @command\n    def pay(self, tip: int = 0, *, fee: int = TWICE) -> None: ..."
    source = "FEE = setting('fee', 0)\nTWICE = 2 * FEE\n" + account(body=method)
    schema("freeze", source)
    (warning,) = schema("check", source).splitlines()
    assert "The default of fee in Account.pay is a setting" in warning


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("folder", ["libs", "site-packages"])
def test_a_declared_package_is_part_of_the_build(schema, monkeypatch, folder):
    fees = f"{IMPORTS}\nFEE = 5\n@event\nclass Paid: ...\ndef tell(context): context.emit(Paid())\n"
    write(f"{folder}/pricing/__init__.py", "")
    write(f"{folder}/pricing/fees.py", fees)
    monkeypatch.syspath_prepend(Path(folder).absolute())
    source = "from pricing.fees import FEE, tell\n" + account(
        body=f"{PAY}        tell(self.context)"
    )
    schema("freeze", source)
    without_event = source.replace("tell(self.context)", "").replace(", tell", "")
    if folder == "libs":
        save(without_event)
        with imports_undone(), pytest.raises(OperatorError, match=r'packages=\["pricing"\].*py:\d'):
            refuse_imports_outside(code_of(load_app(APP), APP))
        with imports_undone():
            assert call(["schema", "check", APP]) == 1
    else:
        assert "pricing" not in schema("check", without_event)
    assert not schema("check", source, "packages=['pricing']")

    with imports_undone():
        first = BuildLoader.of(load_app(APP), APP, Path.cwd())
    assert not first.unkept
    write(f"{folder}/pricing/fees.py", fees.replace("5", "8"))
    with imports_undone():
        second = BuildLoader.of(load_app(APP), APP, Path.cwd(), tried=False)
        assert not Build.read(first.offered.names).is_same_as(Build.read(second.offered.names))
        assert second.load(first.offered).namespace["FEE"] == 5
        assert second.load(second.offered).namespace["FEE"] == 8


def test_a_copied_package_keeps_its_own_classes():
    save("from stays.accounts import Account")
    source = "from __future__ import annotations" + IMPORTS + "FEE = 5" + account(body=PAY)
    write("released/stays/__init__.py", Path("stays/__init__.py").read_text())
    write("released/stays/accounts.py", source)
    write("stays/accounts.py", source.replace("cents", "balance"))
    with imports_undone():
        app, before = load_app(APP), import_release("stays", "released")
        assert load_app(APP) is app
        fold = Folded(before.app)
        fold.at(before.Account, "a").pay()
        with pytest.raises(UpgradeRefused, match=r"Account\.cents"):
            fold.upgrade(app)
        with pytest.raises(ModuleNotFoundError):
            import_release("stays", "missing")


def write_log():
    with imports_undone():
        app = load_app(APP)
        log = WrittenLog(Path("data").absolute(), app, APP)
        record = BuildLoader.of(app, APP, Path.cwd(), tried=False).offered
        log.append(EntryKind.TERM_START, [record.encode()])
        log.commands(log.open_session())
        log.commands(log.command("a", app.namespace["Account"].pay()))
        log.close()


def upgrade(*options):
    done = leftfold(
        "upgrade", "--dir", "data", "--json", *options, cwd=Path.cwd(), variables=NO_BYTECODE
    )
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


@pytest.mark.long
def test_a_cluster_is_told_of_repeated_and_overtaking_upcasters(schema):
    schema("freeze", "FEE = 5" + versioned(TRIPLE, body=PAY))
    write_log()
    bonus = migration("bonus", "each.cents += 1")
    schema("freeze", versioned(TRIPLE, body=PAY) + bonus)
    save("FEE = 5" + versioned(ADD, TRIPLE, body=PAY) + bonus)

    code, report = upgrade("--check", APP, "--allow-differences")

    assert (code, report["verdict"]) == (1, "accepted")
    assert "would run again" in report["errors"][0]
    assert "before bonus, which comes from an earlier release" in report["errors"][1]


@pytest.mark.long
@pytest.mark.parametrize(("settings", "fee"), [("", 5), ("fee = 6", 6)])
def test_each_build_is_replayed_with_its_own_settings(settings, fee):
    save("from stays.fees import FEE" + account(body=PAY))
    write("stays/fees.py", f"{IMPORTS}FEE = setting('fee', 5)")
    write("leftfold.toml", f"[app]\n{settings}")
    write_log()
    write("leftfold.toml", "[app]\nfee = 8")

    (difference,) = upgrade("--check", APP)[1]["state"]["differences"]

    assert (difference["a"], difference["b"]) == (fee, 8)


ACTIVE = {"build": "old", "members": [{"id": 1, "kind": "voter", "offers": "new"}]}


@pytest.mark.parametrize(
    ("changes", "words", "is_final"),
    [
        ({}, "preparing", False),
        ({"build": "new", "is_switching": True}, "still applying", False),
        ({"build": "new", "build_data": "new+1"}, "other data files", False),
        ({"withdrawn_build": "new"}, "rolled back", True),
        ({"build": "new", "withdrawn_build": "new+2"}, "data files were refused or", True),
        ({"preparation_failure": "no"}, "refused", True),
        ({"members": [*ACTIVE["members"], {"id": 2, "kind": "voter", "offers": "x"}]}, "2", False),
    ],
)
def test_only_a_refusal_ends_a_wait_early(changes, words, is_final):
    obstacle, is_over = obstacle_to(Build(("new",)).with_data("2"), ACTIVE | changes)
    assert words in obstacle and is_over == is_final


@pytest.mark.parametrize(("name", "mentions_timeout"), [("30", True), ("2026-11-23.4", False)])
def test_a_wait_says_at_once_that_no_replica_offers_the_build(
    monkeypatch, capsys, name, mentions_timeout
):
    answers = iter([ACTIVE, ACTIVE, ACTIVE | {"build": name}])
    monkeypatch.setattr(upgrade_wait, "find_leader", lambda _: (None, next(answers)))
    monkeypatch.setattr(upgrade_wait, "POLL_S", 0)
    cluster = SimpleNamespace(addresses=list)

    assert upgrade_wait.wait_for_build(cluster, upgrade_wait.build_named(name), 600) == ""

    (notice,) = capsys.readouterr().err.splitlines()
    assert f"No replica offers a build named '{name}'; the active build is old." in notice
    assert ("--timeout" in notice) == mentions_timeout


@pytest.mark.long
def test_a_pipeline_waits_for_its_own_build(tmp_path):
    source = "FEE = 5" + account(body=PAY)
    save(source)
    write("leftfold.toml", f'[run]\napp = "{APP}"')
    with replica(tmp_path / "data", APP, app_directory=tmp_path) as running:
        with BlockingClient.connect(f"127.0.0.1:{running.port}") as client:
            client.at(import_release("stays", ".").Account, "a").pay()
        code, report = upgrade("--wait")
        assert (code, report["is_active"]) == (0, True)
        save(source.replace("cents", "balance"))
        assert upgrade("--wait", "--timeout", "0")[0] == 1
    with replica(tmp_path / "data", APP, app_directory=tmp_path):
        code, refused = upgrade("--wait")
        assert (code, refused["is_active"]) == (1, False)
        assert upgrade("--wait", report["build"])[0] == 0


@pytest.mark.long
def test_a_wait_may_begin_before_the_replica(tmp_path, monkeypatch, capsys):
    save(account(), "build='first'")
    with ExitStack() as stack:

        def start_at_the_first_pause(seconds):
            monkeypatch.setattr(upgrade_wait, "time", time)
            stack.enter_context(replica(tmp_path / "data", APP, app_directory=tmp_path))

        clock = SimpleNamespace(monotonic=time.monotonic, sleep=start_at_the_first_pause)
        monkeypatch.setattr(upgrade_wait, "time", clock)
        assert call(["upgrade", "--wait", "first", "--dir", "data", "--timeout", "100"]) == 0
    assert "Waiting for the cluster. No replica runs in data" in capsys.readouterr().err
