"""A stored build may import modules of leftfold by the names that they had when it ran."""

import sys
from importlib import import_module
from importlib.util import find_spec

import pytest

from leftfold.runtime.builds.archive_finder import MOVED_MODULES, ArchiveFinder
from leftfold.runtime.builds.source_archive import SourceArchive
from leftfold.runtime.protocol.build_names import Build


@pytest.mark.parametrize("name", MOVED_MODULES)
def test_only_a_stored_build_finds_a_module_by_its_earlier_name(name, tmp_path, monkeypatch):
    assert find_spec(name) is None
    finder = ArchiveFinder(Build(("1",)), SourceArchive("bank:app", {}), tmp_path)
    monkeypatch.setattr(sys, "meta_path", [finder, *sys.meta_path])

    earlier, current = import_module(name), import_module(MOVED_MODULES[name])
    package, _, attribute = name.rpartition(".")
    del sys.modules[name], vars(sys.modules[package])[attribute]

    names = [each for each in vars(current) if not each.startswith("__")]
    assert names and all(getattr(earlier, each) is getattr(current, each) for each in names)
    assert finder.imported == {name}
