"""An app's build has a name for this release, and one for releases up to c87f290."""

import platform
from hashlib import blake2b
from pathlib import Path

import pytest
from app_sources import LOOSE, WITH_CACHE, write
from imported_modules import imports_undone

from leftfold.actors import App, DefinitionError, ledger
from leftfold.runtime.logic import code_hash
from leftfold.runtime.logic.app_build import build_of
from leftfold.runtime.logic.build_loader import BuildLoader
from leftfold.runtime.logic.first_release import first_build
from leftfold.runtime.logic.load_app import load_app
from leftfold.runtime.protocol.build_names import Build

PYTHON = ".".join(platform.python_version_tuple()[:2])
OLD = "0123456789abcdef leftfold-0.1.0 python-3.11"


def test_an_app_is_known_by_its_code_and_by_the_name_that_c87f290_has_for_it(tmp_path) -> None:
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
def test_apps_of_leftfold_that_answer_as_before_are_known_to_c87f290(
    name: str, first: str, tmp_path, monkeypatch
) -> None:
    """If one of these apps ever answers differently, its build must change."""
    with imports_undone():
        app = load_app(f"{name}:app", write(tmp_path, WITH_CACHE))
        build = build_of(app, name)
        assert build.first_text() == f"{first} leftfold-0.1.0 python-{PYTHON}"
        for shipped in code_hash.SHIPPED:
            monkeypatch.setitem(code_hash.SHIPPED, shipped, 2)
        other = build_of(app, name)

    assert len(other.names) == 1 and not other.is_same_as(build)


@pytest.mark.parametrize(
    ("name", "first"),
    [("leftfold.actors.cache", "cc9a199ff4ffaae8"), ("guarded", "6e56d71caac26728")],
)
def test_an_app_with_the_cache_has_the_code_of_its_build_in_c87f290(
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


def test_a_build_that_the_app_gives_is_all_that_counts() -> None:
    given = App(actors=[ledger.Account], build="2026-11-23.4")

    assert build_of(given) == Build(("2026-11-23.4",))
    for wrong in ("", "x" * 201, "two\nlines"):
        with pytest.raises(DefinitionError, match="a build is one line"):
            App(actors=[ledger.Account], build=wrong)


def test_builds_that_share_a_name_are_one() -> None:
    """Of the old names only the hash is compared, and not the versions of leftfold and Python."""
    build = Build(("new", OLD))

    assert Build.read(OLD.replace("0.1.0", "0.9").replace("3.11", "3.14")).is_same_as(build)
    assert Build(("newer", "new")).is_same_as(build)
    assert not Build.read(OLD.replace("0123", "3210")).is_same_as(build)
    assert not Build().is_same_as(build) and not Build().is_same_as(Build())


def test_a_build_is_read_as_it_was_written_and_any_bytes_are_one() -> None:
    build = Build(("new", OLD))

    assert Build.read(build.text.encode()) == Build.read(memoryview(build.text.encode())) == build
    assert (str(build), build.first_text()) == ("new", OLD)
    assert build.first_text((3, 14)) == OLD.replace("3.11", "3.14")
    assert not Build.read(b"") and Build.read(b"\xff\n\n").names == ("\ufffd",)


def test_the_names_that_a_log_gives_one_build_add_up() -> None:
    """A leader writes all names, and after them the one that c87f290 knows."""
    said = Build().followed_by(Build(("new", OLD))).followed_by(Build((OLD,)))
    assert said == Build(("new", OLD))
    assert said.followed_by(Build(("newer", OLD))) == Build(("new", "newer", OLD))
    assert said.followed_by(Build(("another",))) == Build(("another",))


SHIPPED_CODE = {
    "ledger": "4ad1c1c5870a0bb9",
    "tickets": "98b88bde0b85fff7",
    "exchange": "b58a6db99a37b133",
    "cache": "590bbec48e90037e",
}


@pytest.mark.parametrize("name", SHIPPED_CODE)
def test_who_changes_an_app_that_comes_with_leftfold_says_whether_it_answers_as_before(
    name: str, tmp_path
) -> None:
    """Its code does not count in a build, so that it can be rewritten; a number does, which
    somebody must raise."""
    place = Path(ledger.__file__).with_name(name)
    files = sorted(place.rglob("*.py")) or [place.with_suffix(".py")]
    found = blake2b(digest_size=8)
    for words in sorted(
        " ".join(
            code_hash.Code()._words(
                code_hash.Source(name, file, code_hash.Place(tmp_path)), code_hash._statements(file)
            )
        )
        for file in files
    ):
        found.update(words.encode())

    assert found.hexdigest() == SHIPPED_CODE[name], (
        f"The code of leftfold.actors.{name} is another one than before. If all that it answers and keeps is the same, "
        f"down to the byte, write {found.hexdigest()} here; if not, raise its number in code_hash.SHIPPED as well."
    )
