"""A lazy import fails only when it is used, so these tests use them all, and watch when that is."""

import ast
import json
import subprocess
import sys

import pytest
from paths import ROOT

SOURCES = [
    path
    for folder in ("actors", "raft", "runtime", "shm", "tools")
    for path in sorted((ROOT / folder).rglob("*.py"))
    if "\nlazy " in path.read_text() and not {"typing", "benchmarks"} & {*path.parts}
]
RESOLVE_ALL = """
import importlib, sys, types
for name in sys.argv[1:]:
    for value in list(vars(importlib.import_module(name)).values()):
        try:
            if type(value) is types.LazyImportType:
                value.resolve()
        except ModuleNotFoundError as error:
            assert not error.name.startswith("leftfold"), name
"""
STATUS = """
import atexit, json, sys
atexit.register(lambda: print(json.dumps([*sys.modules])))
from leftfold.tools.__main__ import main
main()
"""


def lazy_names(tree):
    imports = (node for node in tree.body if getattr(node, "is_lazy", False))
    return {alias.asname or alias.name for node in imports for alias in node.names}


def names_in_fields(tree):
    classes = (node for node in ast.walk(tree) if isinstance(node, ast.ClassDef))
    fields = (node for cls in classes for node in cls.body if isinstance(node, ast.AnnAssign))
    parts = (node for field in fields for node in ast.walk(field.annotation))
    return {node.id for node in parts if isinstance(node, ast.Name)}


@pytest.mark.campaign
def test_every_lazy_import_names_something_that_exists():
    names = [
        ".".join(("leftfold", *path.relative_to(ROOT).with_suffix("").parts)) for path in SOURCES
    ]
    names = [name.removesuffix(".__init__") for name in names]

    assert len(names) > 50
    subprocess.run([sys.executable, "-c", RESOLVE_ALL, *names], check=True)


def test_no_field_carries_out_a_lazy_import():
    """attrs evaluates annotations, which would import early, and perhaps in a cycle."""
    for path in SOURCES:
        if "from __future__ import annotations" not in (text := path.read_text()):
            tree = ast.parse(text)
            assert not lazy_names(tree) & names_in_fields(tree), path


@pytest.mark.campaign
def test_status_loads_neither_the_machine_nor_the_servers(tmp_path):
    command = [sys.executable, "-c", STATUS, "status", tmp_path]
    loaded = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)

    assert "leftfold.tools.commands.status" in loaded
    heavy = "asyncio http.server leftfold.actors.machine.machine leftfold.actors.releases"
    assert {*heavy.split(), "leftfold.runtime.supervisor.supervisor"}.isdisjoint(loaded)
