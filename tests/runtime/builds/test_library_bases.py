"""An app may inherit from a library's class, and its builds still open once the library is updated."""

import shutil
import sys
from decimal import localcontext
from importlib.util import find_spec
from pathlib import Path

import annotated_types
import pydantic
import pytest
from attrs import evolve
from imported_modules import imports_undone
from pydantic import BaseModel
from samples.app_sources import write

from leftfold import Folded
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.builds.source_archive import Module, SourceArchive
from leftfold.runtime.errors import OperatorError

CLUB = """
from leftfold import Actor, App, command, event
{imports}

@event
class Joined({event_base}):
    name: str

class Club({actor_base}Actor[str]):
    members: int = 0

    @command
    def join(self, name: str) -> int:
        self.members += 1
        self.context.emit(Joined(name=name))
        return self.members

app = App(actors=[Club])
"""
WITH_MODEL = CLUB.format(imports="import pydantic", event_base="pydantic.BaseModel", actor_base="")
WITH_MIXIN = CLUB.format(imports="import acme", event_base="", actor_base="acme.Mixin, ")
OTHER_APP = CLUB.format(imports="", event_base="", actor_base="")
MIXIN = "from typing import ClassVar\nfrom leftfold import command, query\nclass Mixin:\n    {}\n"
HELPER = MIXIN.format("limit: ClassVar[int] = 3\n    def describe(self): return 'a mixin'")
WITH_FIELD = MIXIN.format("visits: int = 0")
WITH_HANDLER = MIXIN.format("@query\n    def ping(self) -> int: return 1")


@pytest.fixture(autouse=True)
def isolated_imports():
    finders = list(sys.meta_path)
    with imports_undone(), localcontext():
        yield
    sys.meta_path[:] = finders


@pytest.fixture
def install(tmp_path, monkeypatch):
    def install(files, folder="site-packages"):
        write(tmp_path / folder, {"acme-1.0.dist-info/RECORD": "acme/__init__.py,,\n"} | files)
        monkeypatch.syspath_prepend(tmp_path / folder)
        return tmp_path / folder

    return install


def started(directory, source):
    write(directory, {"club.py": source})
    return BuildLoader.of(load_app("club:app", directory), "club:app", directory, tried=False)


def offered(directory, source):
    with imports_undone(), localcontext():
        return started(directory, source).offered


def modules_of(record):
    return set(SourceArchive.unpack(record.sources).modules)


def with_modules(record, sources):
    """Make the build that 0.12.0 would have stored."""
    archive = SourceArchive.unpack(record.sources)
    modules = archive.modules | {name: Module(text, True) for name, text in sources.items()}
    return evolve(record, sources=evolve(archive, modules=modules).pack())


def join(app):
    (club,) = (actor.cls for actor in app.actor_types.values())
    return Folded(app).at(club, "main").join("ann")


def test_pydantic_is_no_part_of_a_build(tmp_path):
    loader = started(tmp_path, WITH_MODEL)

    assert [source.name for source in loader.code.sources] == ["club"]
    libraries = SourceArchive.unpack(loader.offered.sources).extras.libraries
    assert libraries["pydantic"] == pydantic.VERSION


def test_nor_is_it_when_it_is_installed_in_the_folder_of_the_app(tmp_path):
    write(tmp_path, {"pydantic/__init__.py": "A = 1\n", "annotated_types/__init__.py": "A = 1\n"})
    loader = started(tmp_path, f"import annotated_types\n{WITH_MODEL}")

    assert [source.name for source in loader.code.sources] == ["club"]
    assert sys.modules["annotated_types"] is annotated_types


def test_a_stored_pydantic_gives_way_to_the_installed_one(tmp_path):
    stale = {"pydantic": "raise SystemError('another pydantic-core is installed')"}
    old = with_modules(offered(tmp_path / "old", WITH_MODEL), stale)

    assert join(started(tmp_path / "new", OTHER_APP).load(old)) == 1
    assert issubclass(sys.modules["club"].Joined, BaseModel)


@pytest.mark.parametrize("folder", ["site-packages", "libs"])
@pytest.mark.parametrize(
    ("mixin", "is_kept"),
    [(HELPER, False), (WITH_FIELD, True), (WITH_HANDLER, True)],
    ids=["helper", "field", "handler"],
)
def test_an_installed_base_is_kept_if_it_has_fields_or_handlers(
    tmp_path, install, folder, mixin, is_kept
):
    install({"acme/__init__.py": mixin}, folder)

    assert ("acme" in modules_of(offered(tmp_path / "app", WITH_MIXIN))) == is_kept


def test_the_code_of_a_library_base_is_not_checked_as_the_apps(tmp_path, install):
    counting = "def describe(self):\n        CALLS.append(1)\nCALLS = []"
    install({"acme/__init__.py": MIXIN.format(counting)})

    assert join(started(tmp_path / "app", WITH_MIXIN).app) == 1


def test_a_model_of_a_library_that_builds_on_pydantic_is_a_library_too(tmp_path, install):
    install({"acme/__init__.py": "import pydantic\nclass Model(pydantic.BaseModel): ...\n"})
    source = CLUB.format(imports="import acme", event_base="acme.Model", actor_base="")

    assert "acme" not in modules_of(offered(tmp_path / "app", source))


def test_the_apps_own_base_is_kept_although_libraries_are_installed_beside_it(install):
    folder = install({"acme/__init__.py": HELPER}, "app")

    assert "acme" in modules_of(offered(folder, WITH_MIXIN))


def test_a_stored_library_still_runs_if_it_can(tmp_path, install):
    install({"acme/__init__.py": HELPER})
    old = with_modules(offered(tmp_path / "old", WITH_MIXIN), {"acme": f"{HELPER}STORED = True"})

    assert join(started(tmp_path / "new", OTHER_APP).load(old)) == 1
    assert sys.modules["acme"].STORED


def test_a_stored_library_that_cannot_run_gives_way_to_the_installed_one(tmp_path, install):
    install({"acme/__init__.py": HELPER})
    old = with_modules(offered(tmp_path / "old", WITH_MIXIN), {"acme": "import acme_core_1"})

    assert join(started(tmp_path / "new", OTHER_APP).load(old)) == 1


def test_stored_handlers_never_give_way(tmp_path, install):
    install({"acme/__init__.py": WITH_HANDLER})
    old = with_modules(offered(tmp_path / "old", WITH_MIXIN), {"acme": "import acme_core_1"})

    with pytest.raises(OperatorError, match="No module named 'acme_core_1'"):
        started(tmp_path / "new", OTHER_APP).load(old)


def test_a_stored_library_gives_way_although_another_package_has_handlers(tmp_path, install):
    other = {"other-1.0.dist-info/RECORD": "other/__init__.py,,\n", "other/__init__.py": HELPER}
    install({"acme/__init__.py": WITH_HANDLER} | other)
    source = CLUB.format(
        imports="import acme, other", event_base="", actor_base="acme.Mixin, other.Mixin, "
    )
    stored = {"acme": f"{WITH_HANDLER}STORED = True", "other": "import other_core_1"}
    old = with_modules(offered(tmp_path / "old", source), stored)

    assert join(started(tmp_path / "new", OTHER_APP).load(old)) == 1
    assert sys.modules["acme"].STORED


def test_the_code_of_a_working_tree_never_replaces_stored_code(tmp_path, install, monkeypatch):
    """`pip install -e` records a distribution, but its files are today's version of the app."""
    install({})
    write(tmp_path / "src", {"acme/__init__.py": HELPER})
    monkeypatch.syspath_prepend(tmp_path / "src")
    old = with_modules(offered(tmp_path / "old", WITH_MIXIN), {"acme": "import removed_library"})

    with pytest.raises(OperatorError, match="No module named 'removed_library'"):
        started(tmp_path / "new", OTHER_APP).load(old)


def test_a_stored_package_finds_its_compiled_module(tmp_path, install):
    folder = install({"acme/__init__.py": f"from . import _speedups\n{WITH_FIELD}"})
    shutil.copy(Path(find_spec("markupsafe._speedups").origin), folder / "acme")
    old = offered(tmp_path / "old", WITH_MIXIN)
    assert "acme._speedups" not in sys.modules

    assert join(started(tmp_path / "new", OTHER_APP).load(old)) == 1
