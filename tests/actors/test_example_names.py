"""The example apps live in actors/examples/, under the module names that releases have stored."""

import re
import shutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from leftfold.actors import examples

FOLDER = Path(examples.__file__).parent
FILES = {
    ".".join(file.relative_to(FOLDER).with_suffix("").parts).removesuffix(".__init__"): file
    for file in sorted(FOLDER.rglob("*.py"))
    if file != FOLDER / "__init__.py"
}


@pytest.mark.parametrize("name", FILES)
def test_both_paths_give_one_module_with_its_released_name(name):
    module = import_module(f"leftfold.actors.examples.{name}")

    assert module is import_module(f"leftfold.actors.{name}")
    assert module.__name__ == module.__spec__.name == f"leftfold.actors.{name}"
    assert Path(module.__file__) == FILES[name]


@pytest.mark.parametrize("name", ["cache", "cache.keyspace"])
def test_the_cache_keeps_the_path_that_it_had_as_an_example(name):
    former = import_module(f"leftfold.actors.examples.{name}")

    assert former is import_module(f"leftfold.actors.{name}")


def test_the_index_lists_every_app():
    listed = re.findall(r"^(\w+)(?:\.py|/)  ", examples.__doc__, re.MULTILINE)

    assert sorted(listed) == sorted(name for name in FILES if "." not in name)


@pytest.mark.campaign
def test_a_copy_of_each_example_passes_the_checks_of_an_app(tmp_path):
    """Those checks skip leftfold's own modules."""
    shutil.copytree(FOLDER, tmp_path, dirs_exist_ok=True)
    imports = "import " + ", ".join(name for name in FILES if "." not in name)

    subprocess.run([sys.executable, "-c", imports], cwd=tmp_path, check=True)


def test_the_framework_has_no_aliases():
    with pytest.raises(ModuleNotFoundError):
        import_module("leftfold.actors.examples.context")


@pytest.mark.long
def test_an_example_runs_as_a_module():
    subprocess.run([sys.executable, "-P", "-m", "leftfold.actors.ledger"], check=True)
