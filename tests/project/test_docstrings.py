"""Every public name has a docstring with a description and an example, and every example runs.

The examples are read from the API reference, which test_reference.py keeps current. Each becomes a
module with its omitted imports added, next to the page's shared app, which a replica serves.
"""

import ast
import asyncio
import importlib
import inspect
import re
import sys
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import pytest
from paths import ROOT
from processes.replica import replica

import leftfold
import leftfold.fix
import leftfold.testing
from leftfold import BlockingClient, Client

PAGE = (ROOT / "docs/reference/api.md").read_text()
SECTIONS = dict(re.findall(r"(?ms)^### ((?:fix\.)?\w+)\n(.*?)(?=^##|\Z)", PAGE))
"""The names of the small modules, such as `leftfold.sql`, need no example here."""
EXAMPLE = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SHARED_APP, *_ = EXAMPLE.findall(PAGE)
EXAMPLES = [(name, text) for name, section in SECTIONS.items() for text in EXAMPLE.findall(section)]
METHOD_EXAMPLES = [
    example
    for cls in (BlockingClient, Client)
    for _, method in inspect.getmembers(cls, inspect.isfunction)
    for example in re.findall(r":\n`(.+)`\.(?: With|$)", inspect.getdoc(method) or "", re.MULTILINE)
]
"""The one-line examples that end the first sentence about a client's method."""
TABULATED = re.findall(r"^\| `(\w+)` \|", PAGE, re.MULTILINE)
"""The subclasses of `ClientError`, which share its example."""
IMPORTS = """\
from datetime import timedelta
from decimal import Decimal
from typing import Any, Literal
import pytest
from leftfold import *
from leftfold import fix
from leftfold.testing import *
from shared_app import Account, SendMail, app
"""
IMPLICIT = ("Context", "Event", "Simulation")
"""Their examples get an instance from leftfold, without naming the class."""


def test_every_public_name_has_a_description_and_an_example():
    for_fix = (f"fix.{name}" for name in leftfold.fix.__all__)
    assert {*SECTIONS, *TABULATED} == {*leftfold.__all__, *leftfold.testing.__all__, *for_fix}
    assert len(EXAMPLES) == len(EXAMPLE.findall(PAGE)) - 1
    for name, section in SECTIONS.items():
        description, _, rest = section.partition("```python\n")
        example = rest.partition("```")[0]

        assert re.search(r"^[A-Z].{15}", description, re.MULTILINE), f"{name} is not described"
        if example or "A subclass of `" not in section:  # An exception needs no example.
            assert re.search(rf"\b{name}\b", example) or (example and name in IMPLICIT), name


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    directory = tmp_path_factory.mktemp("docstrings")
    (directory / "shared_app.py").write_text(f"from leftfold import *\n{SHARED_APP}")
    with (
        pytest.MonkeyPatch.context() as patch,
        replica(directory / "data", "shared_app:app", app_directory=str(directory)) as running,
    ):
        patch.syspath_prepend(directory)
        yield f"127.0.0.1:{running.port}"
        sys.modules.pop("shared_app", None)


@pytest.mark.parametrize(("name", "example"), EXAMPLES, ids=[name for name, _ in EXAMPLES])
def test_the_example_runs(name, example, address, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "example.py"
    file.write_text(IMPORTS + example.replace("127.0.0.1:7700", address))
    module = ModuleType("example")
    module.__file__ = str(file)
    monkeypatch.setitem(sys.modules, "example", module)
    with BlockingClient.connect(address) as client:
        client.ask("alice", importlib.import_module("shared_app").Account.deposit(1))
        vars(module).update(client=client)
        code = compile(file.read_text(), file, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        if coroutine := eval(code, vars(module)):
            asyncio.run(coroutine)


@pytest.mark.parametrize("example", METHOD_EXAMPLES)
def test_a_methods_example_runs(example, address):
    app = importlib.import_module("shared_app")
    variables: dict[str, Any] = {"Account": app.Account, "names": ["alice"]}
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    code = compile(example.replace(": ...", ": break"), "example", "exec", flags)

    async def run_with_asyncio() -> None:
        async with Client.connect(address) as variables["client"]:
            await eval(code, variables)

    with BlockingClient.connect(address) as client:
        before = client.ask("alice", app.Account.deposit(1))
        variables["client"] = client
        if code.co_flags & inspect.CO_COROUTINE:
            asyncio.run(run_with_asyncio())
        else:
            eval(code, variables)
        after = client.query("alice", app.Account.balance())

    deposit = re.search(r"deposit\((\d+)\)", example)
    assert after == before + (int(deposit[1]) if deposit else 0)
    assert variables.get("cents", after) == after and variables.get("replies", [after]) == [after]
    assert "event" not in example or isinstance(variables["event"].message, app.Deposited)
