"""A bundle saves reading a file for each module, and never changes what is imported."""

import inspect
import sys
from importlib import import_module
from importlib.machinery import SourceFileLoader
from pathlib import Path

import pytest
from imported_modules import imports_undone

from leftfold.runtime import code_bundle, start_time
from leftfold.runtime.code_bundle import bundled


@pytest.fixture(autouse=True)
def package(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(code_bundle, "STEM", f"{tmp_path}/bundle.")
    monkeypatch.setattr(code_bundle, "PACKAGES", ("acme.",))
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    Path("acme/parts").mkdir(parents=True)
    Path("acme/__init__.py").touch()
    Path("acme/parts/__init__.py").touch()
    Path("acme/parts/bolt.py").write_text("def size():\n    return 1\n")


def imported(name="acme.parts.bolt"):
    with bundled("test"), imports_undone():
        return import_module(name)


def test_a_bundled_module_is_like_any_other_but_is_not_read_again(monkeypatch):
    def facts(module):
        spec = module.__spec__
        places = module.__file__, module.__cached__, spec.submodule_search_locations
        return *places, spec.parent, spec.loader.get_source(spec.name)

    finders = [*sys.meta_path]
    with imports_undone():
        plain = [facts(import_module(name)) for name in ("acme.parts", "acme.parts.bolt")]
    imported()
    written = Path("bundle.test").stat().st_ino
    read, get_data = [], SourceFileLoader.get_data
    with monkeypatch.context() as patch:
        patch.setattr(SourceFileLoader, "get_data", lambda s, p: read.append(p) or get_data(s, p))
        parts = imported("acme.parts")
        bolt = imported()

    assert not [path for path in read if "/parts/" in path]
    assert [facts(parts), facts(bolt)] == plain and "return 1" in inspect.getsource(bolt.size)
    assert Path("bundle.test").stat().st_ino == written and sys.meta_path == finders


def test_a_changed_or_removed_source_is_noticed():
    assert imported().size() == 1
    Path("acme/parts/bolt.py").write_text("def size():\n    return 20\n")
    assert imported().size() == imported().size() == 20
    Path("acme/parts/bolt.py").unlink()
    with pytest.raises(ModuleNotFoundError):
        imported()


def test_a_damaged_bundle_or_that_of_another_python_is_replaced():
    imported()
    whole = Path("bundle.test").read_bytes()
    for damaged in (b"", whole[:-9], whole[:9] + whole[-4:], whole[:-4] + b"\0\0\r\n"):
        Path("bundle.test").write_bytes(damaged)
        assert imported().size() == 1
        assert Path("bundle.test").read_bytes() != damaged


def test_nothing_is_left_where_writing_is_forbidden_or_fails(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "dont_write_bytecode", True)
        assert imported().size() == 1 and not [*Path().glob("bundle*")]
    Path("bundle.test").mkdir()
    assert imported().size() == 1 and [*Path().glob("bundle*")] == [Path("bundle.test")]


def test_generated_methods_are_bundled_by_their_source(monkeypatch):
    def value_of(source):
        with bundled("test"):
            return eval(start_time.compile_once(source, "<methods leftfold.Example>", "eval"))

    monkeypatch.setattr(start_time, "CACHE", "missing")
    assert [value_of("1"), value_of("2")] == [1, 2]
    monkeypatch.setattr(start_time, "_from_own_file", lambda *_: pytest.fail("not bundled"))
    assert value_of("2") == 2
