"""A replica started with new code can also run the old code, from the sources stored in the log.
Neither build sees the other's modules."""

import os
import subprocess
import sys
import traceback
import zlib
from collections.abc import Iterator, Mapping
from decimal import localcontext
from pathlib import Path
from textwrap import indent
from typing import Any

import pytest
from attrs import evolve
from imported_modules import imports_undone
from samples.app_sources import LOOSE, PACKAGE, WITH_CACHE, write

from leftfold.actors import App
from leftfold.actors.machine.machine import Machine, Outputs
from leftfold.actors.plain import annotated_constants
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, code_of_a_log
from leftfold.actors.protocol.slot_layout import COMMAND, EntryKind, SlotType, padded
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.testing import CommandFailed, Folded
from leftfold.runtime.builds import build_loader
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.builds.source_archive import BYTES_MAX, Extras, SourceArchive
from leftfold.runtime.errors import OperatorError

BANK = """
from leftfold.actors import App, Command, Context, actor, handler, message
{more}

@message(id=2)
class Balance:
    cents: int

@message(id=1)
class Deposit(Command[Balance]):
    cents: int

@actor(id=1, key=str)
class Account:
    cents: int = 0

    @handler
    def deposit(self, command: Deposit, context: Context) -> Balance:
        {body}
        return Balance(self.cents)

app = App(actors=[Account])
"""


def bank(body: str, more: str = "") -> str:
    """The module of an app with this handler."""
    return BANK.format(body=body.replace("\n", "\n        "), more=more)


SESSION = b"s" * 16
OPENING = COMMAND.pack(COMMAND.size, SlotType.OPEN, 0, SESSION, 0, 0, 0, 0)


def deposit_slot(number: int) -> bytes:
    """Encode a client's deposit, with the request number as the amount in cents."""
    body = encode_body({"cents": number})
    head = (COMMAND.size + 1 + len(body), SlotType.COMMAND, 1, SESSION, number, 1, 1, 0)
    return padded(COMMAND.pack(*head) + b"a" + body)


@pytest.fixture(autouse=True)
def _isolated_imports() -> Iterator[None]:
    """Undo the test's imports and remove its finders."""
    finders = list(sys.meta_path)
    with imports_undone(), localcontext():
        yield
    sys.meta_path[:] = finders


def started(directory: Path, files: Mapping[str, str], name: str = "bank:app") -> BuildLoader:
    """Return the loader of a replica started with these files."""
    write(directory, files)
    return BuildLoader.of(load_app(name, directory), name, directory)


def offered(directory: Path, files: Mapping[str, str], name: str = "bank:app") -> BuildRecord:
    """Return the build that a replica with these files offers, as if from a separate process."""
    with imports_undone(), localcontext():
        loader = started(directory, files, name)
        assert not loader.unkept
        return loader.offered


def deposit(app: App, cents: int = 1, key: str = "a") -> int:
    """Return the balance of a new account after a deposit."""
    balance: Any = Folded(app, strict=False).ask(key, app.messages[1](cents))
    return balance.cents


@pytest.mark.campaign
def test_old_code_runs_alongside_new_code_with_its_own_submodules(tmp_path) -> None:
    files = {
        "bank.py": bank("self.cents += fees.after(command.cents)", "from shop import fees"),
        "shop/__init__.py": "",
        "shop/fees.py": "from .deep import rates\ndef after(cents): return cents * rates.RATE\n",
        "shop/deep/__init__.py": "HERE = __name__\n",
        "shop/deep/rates.py": "from . import HERE\nfrom .. import deep\nassert deep.HERE == HERE\nRATE = 2\n",
    }
    old = offered(tmp_path / "old", files)
    files["shop/deep/rates.py"] = "RATE = 3\n"
    loader = started(tmp_path / "new", files)
    modules = {name: module for name, module in sys.modules.items() if name.startswith("shop")}
    app = loader.load(old)

    assert app is not loader.app and loader.load(old) is app
    assert (deposit(app), deposit(loader.app)) == (2, 3)
    assert loader.load(loader.offered) is loader.app
    assert {name: sys.modules[name] for name in modules} == modules
    assert sys.modules["shop"].fees is sys.modules["shop.fees"]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("files", "name"),
    [(LOOSE, "bank:app"), (PACKAGE, "shop.bank:app"), (WITH_CACHE, "guarded:app")],
)
def test_apps_of_every_layout_can_be_stored(files, name: str, tmp_path) -> None:
    files = {**files, "far/thing.py": "", "late_lib.py": ""}
    old = offered(tmp_path / "old", files, name)
    path = next(path for path in files if path.endswith(("bank.py", "guarded.py")))
    loader = started(tmp_path / "new", {**files, path: f"{files[path]}\nMORE = 1\n"}, name)
    app = loader.load(old)

    assert app is not loader.app and app.schema_json() == loader.app.schema_json()
    Folded(app).ask("a", app.messages[1](5))


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("name", ["ledger", "tickets", "exchange", "cache"])
def test_a_bundled_app_can_be_stored(name: str, tmp_path) -> None:
    name = f"leftfold.actors.{name}:app"
    loader = started(tmp_path, {}, name)
    assert not loader.unkept
    modules = dict(sys.modules)
    older = BuildRecord("another number", NEWEST, loader.offered.sources)
    app = loader.load(older)

    assert app is not loader.app and app.schema_json() == loader.app.schema_json()
    assert loader.load(loader.offered) is loader.app
    assert {known: sys.modules[known] for known in modules} == modules


@pytest.mark.campaign
def test_an_import_inside_a_handler_finds_the_module_of_its_own_build(tmp_path) -> None:
    files = {"bank.py": bank("import late\nself.cents += late.N"), "late.py": "N = 1\n"}
    old = offered(tmp_path / "old", files)
    loader = started(tmp_path / "new", {**files, "late.py": "N = 2\n"})

    assert deposit(loader.load(old)) == 1
    assert deposit(loader.load(loader.offered)) == 2
    assert deposit(loader.load(old)) == 1


@pytest.mark.long
def test_a_build_keeps_its_classes_after_another_build_was_tried(tmp_path) -> None:
    """Its handlers may import them. A reply of a different class would fail on the replicas that
    tried the other build, but not on those that start later."""
    files = {
        "bank.py": bank("from shop.late import answer\nreturn answer(command.cents)"),
        "shop/late.py": "def answer(cents):\n    from bank import Balance\n    return Balance(cents)\n",
    }
    old = offered(tmp_path / "old", files)
    third = offered(
        tmp_path / "third", {**files, "shop/late.py": files["shop/late.py"] + "N = 3\n"}
    )
    loader = started(tmp_path / "new", {"bank.py": bank("pass")})
    app = loader.load(old)
    assert deposit(app, 5) == 5
    for tried in (loader.offered, third):
        assert loader.load(tried) is not app
        assert loader.load(old) is app
        assert sys.modules["bank"].app is app and sys.modules["shop"].late.answer(1).cents == 1
        assert deposit(app, 6) == 6

    assert loader.load(loader.offered) is loader.app and "shop.late" not in sys.modules


@pytest.mark.long
def test_each_build_uses_the_decimal_context_that_its_modules_set(tmp_path) -> None:
    third = bank("self.cents += round(Decimal(1) / 3 * 10**6)", "from decimal import *\n{}")
    old = offered(tmp_path / "old", {"bank.py": third.replace("{}", "getcontext().prec = 3")})
    older = offered(tmp_path / "older", {"bank.py": third.replace("{}", "")})
    loader = started(
        tmp_path / "new", {"bank.py": third.replace("{}", "setcontext(Context(prec=5))")}
    )

    for build, cents in ((loader.offered, 333330), (old, 333000), (older, 333333)) * 2:
        assert deposit(loader.load(build)) == cents


@pytest.mark.campaign
def test_a_module_added_with_the_new_code_is_invisible_to_the_old_code(tmp_path) -> None:
    optional = "try:\n    import extra\nexcept ImportError:\n    extra = None\n"
    files = {"bank.py": bank("self.cents += 2 if extra else 1", optional)}
    old = offered(tmp_path / "old", files)
    loader = started(tmp_path / "new", {**files, "extra.py": "N = 1\n"})

    assert deposit(loader.app) == 2
    assert deposit(loader.load(old)) == 1
    assert deposit(loader.load(loader.offered)) == 2


@pytest.mark.campaign
def test_libraries_inside_the_apps_directory_are_found(tmp_path, monkeypatch) -> None:
    """A virtual environment, or even Python itself, may be installed there."""
    library = write(tmp_path / "new" / "venv" / "site-packages", {"far_library.py": "N = 7\n"})
    monkeypatch.syspath_prepend(str(library))
    monkeypatch.delitem(sys.modules, "this", raising=False)
    monkeypatch.delitem(sys.modules, "wave", raising=False)
    files = {"bank.py": bank("import far_library, wave\nself.cents += far_library.N")}
    old = offered(tmp_path / "old", files)
    loader = started(tmp_path / "new", {"bank.py": files["bank.py"] + "MORE = 1\n"})
    loader.directory = Path("/")  # Python's own modules are below it.

    assert deposit(loader.load(old)) == 7


@pytest.mark.campaign
def test_a_package_may_be_shared_with_a_library(tmp_path, monkeypatch) -> None:
    """acme.common is installed, and acme.fees belongs to the app: neither has an __init__.py."""
    library = write(tmp_path / "site-packages", {"acme/common.py": "N = 10\n", "acme/late.py": ""})
    monkeypatch.syspath_prepend(str(library))
    files = {
        "bank.py": bank(
            "import acme.late\nself.cents += acme.fees.N", "import acme.common, acme.fees"
        ),
        "acme/fees.py": "import acme.common\nN = acme.common.N + 1\n",
    }
    old = offered(tmp_path / "old", files)
    loader = started(
        tmp_path / "new", {**files, "acme/fees.py": "import acme.common\nN = acme.common.N + 2\n"}
    )

    assert deposit(loader.load(old)) == 11
    assert deposit(loader.load(loader.offered)) == 12
    assert deposit(loader.load(old)) == 11


NESTED = "from __future__ import annotations\n" + bank(
    "self.cents += command.cents\nself.parts[command.cents] = {part}(command.cents)"
).replace(
    "@message(id=2)", "import attrs\n@attrs.define\nclass {part}:\n    {fields}\n\n@message(id=2)"
).replace(
    "cents: int = 0\n", "cents: int = 0\n    parts: dict[int, {part}] = attrs.field(factory=dict)\n"
)


START = NESTED.index("@actor")
FROM_FACTORY = (
    f"{NESTED[:START]}def made():\n{indent(NESTED[START:], '    ')}    return app\n\napp = made()\n"
)
"""The same app, with the actor's class created inside a function."""


@pytest.mark.long
@pytest.mark.parametrize("source", [NESTED, FROM_FACTORY])
def test_replicas_started_with_old_or_new_code_agree_through_an_upgrade(
    source: str, tmp_path
) -> None:
    """The annotations are strings, and the new code renames a class."""
    files = {"bank.py": source.format(part="Part", fields="n: int")}
    new_files = {"bank.py": source.format(part="Piece", fields="n: int\n    word: str = 'w'")}
    old = offered(tmp_path / "old", files)
    new = offered(tmp_path / "new", new_files)
    results: list[tuple[bytes, bytes]] = []
    for directory, own in ((tmp_path / "old", files), (tmp_path / "new", new_files)):
        with imports_undone():
            loader = started(directory, own)
            machine = Machine(loader.app, load=loader.load)
            outputs = Outputs()
            bodies = [(EntryKind.TERM_START, old.encode()), (EntryKind.COMMANDS, OPENING)]
            bodies += [(EntryKind.COMMANDS, deposit_slot(n)) for n in range(1, 6)]
            bodies += [(EntryKind.UPGRADE, new.encode()), (EntryKind.COMMANDS, deposit_slot(6))]
            bodies += [(EntryKind.UPGRADE, b""), (EntryKind.COMMANDS, deposit_slot(7))]
            for index, (kind, body) in enumerate(bodies, 1):
                machine.apply(index, 0, kind, body, outputs=outputs)
                if kind == EntryKind.UPGRADE:
                    assert not machine.refused_build
                    if body:  # A rollback leaves no previous build.
                        machine.check_earlier_build(BuildRecord.read(machine.state.previous_build))
                    assert machine.build is not None and loader.load(machine.build) is machine.app
                    chunks = list(machine.snapshot())
                    machine = Machine.restore(loader.app, None, 0, chunks, load=loader.load)
            results.append((bytes(outputs.egress), machine.state_digest()))
            loader.load(loader.offered)

    assert results[0] == results[1]


def test_a_traceback_shows_the_line_of_the_old_source(tmp_path) -> None:
    files = {"bank.py": bank("raise ValueError(command.cents)  # the old line")}
    old = offered(tmp_path / "old", files)
    loader = started(tmp_path / "new", {"bank.py": bank("pass\npass\nself.cents += 1")})
    app = loader.load(old)
    account = app.actor_types[1].cls()
    with pytest.raises(ValueError, match="7") as raised:
        account.deposit(app.messages[1](7), None)

    formatted = "".join(traceback.format_exception(raised.value))
    assert "raise ValueError(command.cents)  # the old line" in formatted
    assert f"build-{old.name}/bank.py" in formatted
    with pytest.raises(CommandFailed, match="ValueError: 1"):
        deposit(app)


# Data files, libraries and side effects


READERS = {
    "next to a module": ("shop/rate.json", "(Path(__file__).parent / 'rate.json').read_text()"),
    "by a computed name": ("shop/de.json", "Path(__file__).with_name(f'{\"DE\".lower()}.json').read_text()"),
    "above its package": ("tables/a/de.csv", "next((Path(__file__).parents[1] / 'tables').glob('*/*')).read_text()"),
    "as a resource": ("shop/rate.txt", "files('shop').joinpath('rate.txt').read_text()"),
    "in a package of data": ("shop/data/rate.txt", "files('shop.data').joinpath('rate.txt').read_text()"),
    "by pkgutil": ("shop/rate.bin", "pkgutil.get_data('shop', 'rate.bin')"),
}  # fmt: skip
READING = """
import functools, pkgutil
from importlib.resources import files
from pathlib import Path

@functools.cache
def rate():
    return int({})
"""


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("how", READERS)
def test_a_build_reads_its_own_version_of_its_data_files(how: str, tmp_path) -> None:
    """Only the file changes, so the two builds have the same name but still differ."""
    file, reads = READERS[how]
    files = {
        "bank.py": bank("self.cents += rate()", "from shop.rates import rate"),
        "shop/__init__.py": "",
        "shop/data/__init__.py": "",
        "shop/rates.py": READING.format(reads),
    }
    old = offered(tmp_path / "old", {**files, file: "19"})
    loader = started(tmp_path / "new", {**files, file: "21"})

    assert old.name == loader.offered.name
    assert [deposit(loader.load(build)) for build in (old, loader.offered, old)] == [19, 21, 19]


@pytest.mark.campaign
@pytest.mark.parametrize("count", [0, 1])
def test_a_build_does_not_see_a_data_file_that_was_added_later(count: int, tmp_path) -> None:
    reading = READING.format("len([*Path(__file__).parent.glob('*.json')])")
    files = {
        "bank.py": bank("self.cents += 1 + rate()", "from shop.rates import rate"),
        "shop/__init__.py": "",
        "shop/rates.py": reading,
        **{f"shop/{number}.json": "{}" for number in range(count)},
    }
    old = offered(tmp_path / "old", files)
    loader = started(tmp_path / "new", {**files, "shop/added.json": "{}"})

    seen = [deposit(loader.load(build)) - 1 for build in (old, loader.offered, old)]
    assert seen == [count, count + 1, count]


@pytest.mark.campaign
def test_a_file_read_at_import_is_stored_whatever_its_name(tmp_path, monkeypatch) -> None:
    files = {
        "bank.py": bank(
            "self.cents += N",
            "from pathlib import Path\nN = int(Path('LIMIT'.lower()).read_text())",
        )
    }
    monkeypatch.chdir(write(tmp_path / "old", {"limit": "5"}))
    old = offered(tmp_path / "old", files)
    monkeypatch.chdir(write(tmp_path / "new", {"limit": "6"}))
    loader = started(tmp_path / "new", files)

    assert [deposit(loader.load(build)) for build in (old, loader.offered)] == [5, 6]


@pytest.mark.long
def test_files_that_the_log_does_not_store_are_read_from_disk(tmp_path) -> None:
    """One file is too large and another is a secret. Older releases stored no files at all."""
    reads = "sum(len(Path(__file__).with_name(n).read_text()) for n in ('big.txt', 'secret.txt'))"
    files = {
        "bank.py": bank("self.cents += rate()", "from shop.rates import rate"),
        "shop/__init__.py": "",
        "shop/rates.py": READING.format(reads),
        "shop/big.txt": os.urandom(BYTES_MAX).hex(),
        "shop/secret.txt": "x",
    }
    old = offered(tmp_path / "old", files)
    loader = started(tmp_path / "new", {**files, "bank.py": files["bank.py"] + "MORE = 1\n"})
    archive = SourceArchive.unpack(old.sources)
    first_format = zlib.compress(zlib.decompress(old.sources))

    assert loader.omitted == ["shop/big.txt"] and not archive.extras.files
    assert SourceArchive.unpack(first_format) == evolve(archive, extras=Extras())
    for build in (old, BuildRecord("older", 5, first_format)):
        assert deposit(loader.load(build)) == 2 * BYTES_MAX + 1


@pytest.mark.long
def test_a_build_keeps_the_decimal_context_that_a_library_set(tmp_path, monkeypatch) -> None:
    """The library is imported once, and its next release leaves the context alone."""
    library = tmp_path / "site-packages"
    monkeypatch.syspath_prepend(
        str(write(library, {"money.py": "import decimal\ndecimal.getcontext().prec = 3\n"}))
    )
    third = bank(
        "self.cents += round(Decimal(1) / 3 * 10**6)", "import money\nfrom decimal import *"
    )
    old = offered(tmp_path / "old", {"bank.py": third})
    write(library, {"money.py": ""})
    for name, source in (("same", third), ("new", third + "MORE = 1\n")):
        with imports_undone(), localcontext():
            loader = started(tmp_path / name, {"bank.py": source})
            assert [deposit(loader.load(build)) for build in (old, loader.offered)] == [
                333000,
                333333,
            ]


@pytest.mark.campaign
def test_changed_libraries_are_reported(tmp_path, monkeypatch) -> None:
    files = {
        "rounding.py": "",
        "round_up-1.0.dist-info/RECORD": "rounding.py,,\n",
        "unused-1.0.dist-info/RECORD": "",
    }
    library = write(tmp_path / "site-packages", files)
    monkeypatch.syspath_prepend(str(library))
    old = offered(tmp_path / "old", {"bank.py": bank("pass", "import rounding")})
    assert BuildLoader.changes(old) == ""

    for name in ("round_up", "unused"):
        (library / f"{name}-1.0.dist-info").rename(library / f"{name}-2.0.dist-info")
    assert (
        BuildLoader.changes(old) == "Changed since this build first ran: round_up 1.0 is now 2.0."
    )


SIDE_EFFECTS = """
import logging, os, django
from django.conf import settings
from prometheus_client import Counter
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "site{vat}.settings")
django.setup()
from shop.models import Bill
BILLS = Counter("bills", "Bills written")
logging.getLogger("bank").addHandler(logging.NullHandler())
print("imported")
"""
BOTH_BUILDS = """
import logging, sys
from pathlib import Path
from prometheus_client import REGISTRY
from leftfold import Folded
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.runtime.builds import build_loader
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
loader = BuildLoader.of(load_app("bank:app"), "bank:app", Path.cwd())
assert not loader.unkept, loader.unkept
Path("record").write_bytes(loader.offered.encode())
if sys.argv[1:]:
    from django.apps import apps
    old = BuildRecord.read(Path(sys.argv[1]).read_bytes())
    for build in (old, loader.offered, old):
        app = loader.load(build)
        assert apps.get_model("shop", "Bill") is sys.modules["bank"].Bill
        print(Folded(app).ask("a", app.messages[1](1)).cents)
    print(REGISTRY.get_sample_value("bills_total"), len(logging.getLogger("bank").handlers))
"""


@pytest.mark.long
def test_django_prometheus_and_logging_see_one_build_at_a_time(tmp_path) -> None:
    def run(vat: int, *arguments: Path) -> list[str]:
        files = {
            "bank.py": bank(
                "BILLS.inc()\nself.cents += settings.VAT", SIDE_EFFECTS.format(vat=vat)
            ),
            f"site{vat}/__init__.py": "",
            f"site{vat}/settings.py": f"VAT = {vat}\nINSTALLED_APPS = ['django.contrib.contenttypes', 'shop']\n",
            "shop/__init__.py": "",
            "shop/models.py": "from django.db import models\nclass Bill(models.Model):\n    pass\n",
        }
        command = [sys.executable, "-Werror::RuntimeWarning", "-c", BOTH_BUILDS, *arguments]
        result = subprocess.run(
            command,
            cwd=write(tmp_path / str(vat), files),
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, result.stderr
        return result.stdout.splitlines()

    assert run(19) == ["imported"]
    assert run(21, tmp_path / "19/record") == ["imported", "imported", "19", "21", "19", "3.0 1"]


# Code that cannot be stored


UNKEPT = {
    "a secret": (
        {"bank.py": bank("pass", "import rates"), "secret.txt": "5"},
        "from pathlib import Path\nN = int(Path(__file__).with_name('secret.txt').read_text())\n",
        "secret.txt while they are imported",
    ),
    "other classes each time": (
        {"bank.py": bank("pass", "import rates").replace("id=1, key", "id=rates.N, key")},
        "import sys\nsys.rates_loaded = N = getattr(sys, 'rates_loaded', 0) + 1\n",
        "its classes differ when it is imported a second time",
    ),
    "a file elsewhere": (
        {"bank.py": bank("pass", "import rates")},
        f"from pathlib import Path\nN = len(Path({__file__!r}).read_text())\n",
        f"its modules read {__file__} while they are imported",
    ),
    "too much": (
        {"bank.py": bank("pass", "import rates")},
        "".join(f"N{n} = {hash(str(n)) ** 3}\n" for n in range(9_000)),
        "and 100000 can be kept",
    ),
}


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("case", UNKEPT)
def test_code_that_cannot_be_stored_is_reported_at_startup_and_still_runs(
    case: str, tmp_path, monkeypatch
) -> None:
    monkeypatch.chdir(tmp_path)
    files, rates, expected = UNKEPT[case]
    if case == "too much":
        monkeypatch.setattr("leftfold.runtime.builds.build_loader.BYTES_MAX", 100_000)
    finders = list(sys.meta_path)
    loader = started(tmp_path, {**files, "rates.py": rates})
    sys.__dict__.pop("rates_loaded", None)

    assert sys.meta_path == finders
    assert sys.modules["bank"].app is loader.app
    assert expected in loader.unkept and not loader.unkept.endswith(".")
    assert not loader.offered.sources and loader.offered.rules == NEWEST
    assert loader.load(loader.offered) is loader.app
    assert deposit(loader.app) == 0


def test_sources_that_are_too_large_for_an_entry_are_not_offered(tmp_path, monkeypatch) -> None:
    # Other tests have imported the bundled apps, whose sources would be stored too.
    monkeypatch.setattr("leftfold.runtime.builds.source_archive.SHIPPED", {})
    write(tmp_path, {"bank.py": bank("pass")})
    app = load_app("bank:app", tmp_path)
    small = BuildLoader.of(app, "bank:app", tmp_path, 2_048)

    assert "and 0 can be kept" in small.unkept and not small.offered.sources
    large = BuildLoader.of(app, "bank:app", tmp_path, 8_192)
    assert not large.unkept and len(large.offered.encode()) < 8_192


def test_a_compiled_module_has_no_source_to_store(tmp_path) -> None:
    write(tmp_path, {"bank.py": bank("pass").replace("App(", "App(build='1', ")})
    app = load_app("bank:app", tmp_path)
    sys.modules["bank"].__file__ = str(tmp_path / "bank.so")
    loader = BuildLoader.of(app, "bank:app", tmp_path)

    assert loader.unkept == "Module bank has no source to compute its build from"


@pytest.mark.long
def test_a_library_that_is_missing_for_the_old_code_is_named(tmp_path, monkeypatch) -> None:
    library = write(tmp_path / "site-packages", {"gone_library.py": ""})
    with monkeypatch.context() as installed:
        installed.syspath_prepend(str(library))
        old = offered(tmp_path / "old", {"bank.py": bank("pass", "import gone_library")})
    loader = started(tmp_path / "new", {"bank.py": bank("pass")})
    with pytest.raises(OperatorError) as refused:
        loader.load(old)

    assert f"The modules of build {old.name} of the app" in str(refused.value)
    assert "No module named 'gone_library'" in str(refused.value)
    assert "Install the libraries that they need" in str(refused.value)
    assert sys.modules["bank"].app is loader.app


@pytest.mark.campaign
def test_a_newer_cluster_version_is_refused_with_the_remedy(tmp_path) -> None:
    loader = started(tmp_path, {"bank.py": bank("pass")})
    with pytest.raises(OperatorError, match=rf"version {NEWEST + 1}, .*start the release that the"):
        loader.load(BuildRecord(loader.offered.names, NEWEST + 1))


@pytest.mark.campaign
def test_an_archive_round_trips_whatever_the_encoding_of_its_sources(tmp_path) -> None:
    files = {"bank.py": bank("pass", "import words")}
    write(tmp_path, files)
    (tmp_path / "words.py").write_bytes("# coding: latin-1\nWORD = 'Zürich'\n".encode("latin-1"))
    archive = SourceArchive.of(load_app("bank:app", tmp_path), "bank:app")

    assert SourceArchive.unpack(archive.pack()) == archive
    assert "Zürich" in archive.modules["words"].text
    loader = BuildLoader.of(load_app("bank:app", tmp_path), "bank:app", tmp_path)
    assert not loader.unkept


COUNTER = """
from leftfold import Actor, App, command

class Counter(Actor[str]):
    STEP: int = {}
    HITS: int = 0

    @command
    def hit(self) -> int:
        self.HITS += self.STEP
        return self.HITS

app = App(actors=[Counter])
"""


@pytest.mark.later_cases_long
@pytest.mark.parametrize("is_assigned", [False, True])
def test_the_log_says_which_attributes_are_constants(tmp_path, monkeypatch, is_assigned) -> None:
    """Whatever a later Python or leftfold finds in the source."""
    old = offered(tmp_path, {"bank.py": COUNTER.format(1)})
    loader = started(tmp_path, {"bank.py": COUNTER.format(2)})
    monkeypatch.setattr(annotated_constants, "_is_assigned", lambda *_: is_assigned)
    (actor,) = loader.load(old).schema()["actors"].values()
    assert [field["name"] for field in actor["fields"]] == ["HITS"]


@pytest.mark.long
def test_code_that_would_be_refused_today_is_loaded_from_the_log(tmp_path) -> None:
    """A later release may refuse more than the one that wrote the log."""
    faulty = bank(
        "import random\nself.cents += command.cents\nif self.cents < 0: self.cents = random.random()",
        "import attrs\n@attrs.define\nclass Part:\n    names: list[str] = []",
    ).replace("cents: int = 0\n", "cents: int = 0\n    part: Part | None = None\n")
    with code_of_a_log():
        old = offered(tmp_path / "old", {"bank.py": faulty})
    with pytest.raises(OperatorError, match=r"Part.names: all objects would share this default"):
        started(tmp_path / "refused", {"bank.py": faulty})
    loader = started(tmp_path / "new", {"bank.py": bank("pass")})

    assert deposit(loader.load(old), 5) == 5


@pytest.mark.long
def test_only_a_trial_that_the_same_sources_have_passed_is_skipped(tmp_path, monkeypatch) -> None:
    def start(source: str, outcome: str) -> tuple[str, bool]:
        trials = []
        monkeypatch.setattr(build_loader, "in_child", lambda _: trials.append(1) or outcome)
        with imports_undone():
            app = load_app("bank:app", write(tmp_path / "app", {"bank.py": source}))
            loader = BuildLoader.of(
                app, "bank:app", tmp_path / "app", last_trial=tmp_path / "tried"
            )
        assert bool(loader.offered.sources) == (not loader.unkept)
        return loader.unkept, bool(trials)

    old, new = bank("self.cents += 1"), bank("self.cents += 20")
    assert [start(old, ""), start(old, "")] == [("", True), ("", False)]
    assert [start(new, "broken"), start(new, "broken")] == [("broken", True)] * 2
    assert start(new, "") == ("", True)
    monkeypatch.setattr(build_loader, "VERSION", "9.0.0")
    assert start(new, "") == ("", True)


@pytest.mark.long
def test_the_trial_is_repeated_when_the_same_sources_read_another_file(tmp_path) -> None:
    def unkept() -> str:
        with imports_undone():
            app = load_app("bank:app", sources)
            return BuildLoader.of(app, "bank:app", sources, last_trial=tmp_path / "tried").unkept

    rates = tmp_path / "rates.txt"
    reading = f"from pathlib import Path\nif (p := Path({str(rates)!r})).exists(): p.read_text()\n"
    sources = write(tmp_path / "app", {"bank.py": reading + bank("pass")})
    assert not unkept()
    rates.write_text("1")
    assert f"read {rates} while" in unkept()
