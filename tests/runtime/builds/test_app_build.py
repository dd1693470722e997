"""An app's build has one name for this release and one for the first release."""

import platform
import sys
from hashlib import blake2b
from pathlib import Path

import pytest
from imported_modules import imports_undone
from samples.app_sources import LOOSE, WITH_CACHE, write

from leftfold.actors import App, DefinitionError, ledger
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.runtime.builds import code_hash
from leftfold.runtime.builds.app_build import build_of
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.first_release import first_build
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.protocol.build_names import Build

PYTHON = ".".join(platform.python_version_tuple()[:2])
OLD = "0123456789abcdef leftfold-0.1.0 python-3.11"


def test_a_build_is_named_by_its_code_hash_and_by_its_first_release_name(tmp_path) -> None:
    with imports_undone():
        app = load_app("bank:app", write(tmp_path, LOOSE))
        assert build_of(app, "bank").names == (
            code_hash.code_hash(app, "bank"),
            f"420e0668a557c7ef leftfold-0.1.0 python-{PYTHON}",
        )


@pytest.mark.parametrize(
    ("name", "first"),
    [
        ("leftfold.actors.ledger", "9e30de205e6543ff"),
        ("leftfold.actors.tickets", "1bf0e357dbd29f97"),
        ("leftfold.actors.exchange", "d533804fbdc74355"),
    ],
)
def test_compatible_bundled_apps_keep_their_first_release_names(
    name: str, first: str, tmp_path, monkeypatch
) -> None:
    """If one of these apps ever replies differently, its build must change."""
    with imports_undone():
        app = load_app(f"{name}:app", write(tmp_path, WITH_CACHE))
        build = build_of(app, name)
        assert build.first_text() == f"{first} leftfold-0.1.0 python-{PYTHON}"
        for shipped in code_hash.SHIPPED:
            monkeypatch.setitem(code_hash.SHIPPED, shipped, 2)
        other = build_of(app, name)

    assert len(other.names) == 1 and not other.is_same_as(build)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "first"),
    [("leftfold.actors.cache", "cc9a199ff4ffaae8"), ("guarded", "6e56d71caac26728")],
)
def test_an_app_that_uses_the_cache_can_load_its_first_release_code(
    name: str, first: str, tmp_path
) -> None:
    with imports_undone():
        loader = BuildLoader.of(
            load_app(f"{name}:app", write(tmp_path, WITH_CACHE)), f"{name}:app", tmp_path
        )
        named = Build((f"{first} leftfold-0.1.0 python-{PYTHON}",))
        record = loader.first_record(named)
        assert record is not None and not Build.read(loader.offered.names).is_same_as(named)
        old = loader.load(record)
        assert old is not loader.app and len(old.commands) < len(loader.app.commands)
        assert loader.load(loader.offered) is loader.app
        assert loader.first_record(Build((OLD,))) is None


def test_an_app_that_earlier_releases_would_refuse_has_one_name(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(first_build, "SOURCES_MAX", 3)
    with imports_undone():
        assert len(build_of(load_app("bank:app", write(tmp_path, LOOSE))).names) == 1


def test_an_explicit_build_is_the_only_name() -> None:
    app = App(actors=[ledger.Account], build="2026-11-23.4")

    assert build_of(app) == Build(("2026-11-23.4",))
    for invalid in ("", "x" * 201, "two\nlines"):
        with pytest.raises(DefinitionError, match="a build is one line"):
            App(actors=[ledger.Account], build=invalid)


def test_builds_that_share_a_name_are_the_same() -> None:
    """Only the hash of a first-release name is compared, not its leftfold and Python versions."""
    build = Build(("new", OLD))

    assert Build.read(OLD.replace("0.1.0", "0.9").replace("3.11", "3.14")).is_same_as(build)
    assert Build(("newer", "new")).is_same_as(build)
    assert not Build.read(OLD.replace("0123", "3210")).is_same_as(build)
    assert not Build().is_same_as(build) and not Build().is_same_as(Build())


def test_a_build_round_trips_and_any_bytes_can_be_read_as_one() -> None:
    build = Build(("new", OLD))

    assert Build.read(build.text.encode()) == Build.read(memoryview(build.text.encode())) == build
    assert (str(build), build.first_text()) == ("new", OLD)
    assert not Build.read(b"") and Build.read(b"\xff\n\n").names == ("\ufffd",)


def test_the_names_of_a_build_accumulate_across_log_entries() -> None:
    """A leader writes all names, and then the one that the first release knows."""
    build = Build().followed_by(Build(("new", OLD))).followed_by(Build((OLD,)))
    assert build == Build(("new", OLD))
    assert build.followed_by(Build(("newer", OLD))) == Build(("new", "newer", OLD))
    assert build.followed_by(Build(("another",))) == Build(("another",))


SHIPPED_CODE = {
    "ledger": "5f493d7a164d64a5",
    "tickets": "98b88bde0b85fff7",
    "exchange": "4ded9715a4207999",
    "cache": "2f1526cd31164fa7",
    "fix": "b8e355cf56a22835",
    "fx": "9557d3663bc6025a",
}


@pytest.mark.parametrize("name", SHIPPED_CODE)
def test_a_change_to_a_bundled_app_must_declare_whether_it_is_compatible(
    name: str, tmp_path
) -> None:
    """A bundled app's code is not part of its build, so that it can be rewritten. A version number
    is, and it must be raised by hand."""
    path = Path(ledger.__file__).parents[name in ("cache", "fix")] / name
    files = sorted(path.rglob("*.py")) or [path.with_suffix(".py")]
    digest = blake2b(digest_size=8)
    for words in sorted(
        " ".join(
            code_hash.Code()._words(
                code_hash.AppModule(name, file, code_hash.ImportRoot(tmp_path)),
                code_hash.statements_in(file),
            )
        )
        for file in files
    ):
        digest.update(words.encode())

    assert digest.hexdigest() == SHIPPED_CODE[name], (
        f"The code of leftfold.actors.{name} has changed. If its replies and state are byte-for-byte "
        f"the same, write {digest.hexdigest()} here. "
        "If not, also raise its number in code_hash.SHIPPED."
    )


def test_a_named_build_changes_with_the_fix_sessions_that_it_uses() -> None:
    from fix_quiet import Member

    from leftfold import App

    assert build_of(App(actors=[Member], build="7")).names == ("7-fix3",)


def test_an_example_has_one_build_under_both_of_its_paths(tmp_path) -> None:
    released = build_of(ledger.app, "leftfold.actors.ledger")

    app = load_app("leftfold.actors.examples.ledger:app", tmp_path)
    assert build_of(app, "leftfold.actors.examples.ledger") == released


@pytest.mark.campaign
def test_a_stored_build_gets_its_own_copy_of_an_example_through_an_alias(tmp_path) -> None:
    (tmp_path / "aliased.py").write_text(
        "from leftfold.actors.examples.exchange import app\n"
        "from leftfold.actors.examples.exchange.order_book import Book\n"
    )
    with imports_undone():
        loader = BuildLoader.of(load_app("aliased:app", tmp_path), "aliased:app", tmp_path)
        offered = sys.modules["aliased"].Book

        stored = loader.load(BuildRecord("another", loader.offered.rules, loader.offered.sources))
        assert stored is not loader.app and sys.modules["aliased"].Book is not offered
        assert sys.modules["aliased"].Book is sys.modules["leftfold.actors.exchange"].Book

        assert loader.load(loader.offered) is loader.app
        assert sys.modules["leftfold.actors.examples.exchange.order_book"].Book is offered
