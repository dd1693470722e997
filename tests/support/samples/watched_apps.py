"""Writes apps to files, since a test's own module is not under the rule for modules (conftest.py)."""

import importlib
import sys
from itertools import count
from textwrap import dedent, indent

from leftfold import Folded

NUMBERS = count()
TEMPLATE = """\
import copy, functools, itertools, time
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, replace
from enum import Enum, Flag
from typing import Any
from leftfold import Actor, App, Rejected, command, query, unchecked, upcast
{top}

class Shop(Actor[str]{version}):
    kept: Any = None
{members}

    @command
    def open(self) -> None: ...

    @command
    def step(self, n: int) -> str:
        return repr(work(self, n))

    @query
    def look(self, n: int) -> str:
        return repr(work(self, n))

def work(shop, n):
{body}

app = App(actors=[Shop], {options})
"""


def define(folder, top, body="pass", *, members="", name=None, version=0, files=None, **options):
    """Import an app whose command `step` and whose query `look` both run `body`. In `scratch` and
    `follow`, a name that begins with a dot is one of the app's own module."""
    name = name or f"watched_{next(NUMBERS)}"
    for option in options.keys() & {"scratch", "follow"}:
        options[option] = [name + each if each[0] == "." else each for each in options[option]]
    source = TEMPLATE.format(
        top=dedent(top),
        version=f", version={version}" if version else "",
        members=indent(dedent(members), "    "),
        body=indent(dedent(body), "    "),
        options=", ".join(f"{option}={value!r}" for option, value in options.items()),
    )
    build = folder / f"build_{next(NUMBERS)}"  # Python would take a quick edit for the same file.
    build.mkdir()
    for module, text in {**(files or {}), name: source}.items():
        path = build / f"{module}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(dedent(text))
        sys.modules.pop(module, None)
    sys.path.insert(0, str(build))  # conftest.py takes it out again.
    importlib.invalidate_caches()
    return importlib.import_module(name)


def opened(module, **options):
    """Return a `Folded`, and the proxy of a shop in it."""
    fold = Folded(module.app, **options)
    shop = fold.at(module.Shop, "main")
    shop.open()
    return fold, shop
