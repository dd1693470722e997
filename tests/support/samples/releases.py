"""Releases of an app as modules that exist only in memory."""

import linecache
import sys
from itertools import count
from types import ModuleType

import pytest

from leftfold.actors import testing
from leftfold.actors.protocol.rules import ALL_RELEASES_STRICT

IMPORTS = """
from dataclasses import dataclass, field
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Literal
from leftfold import *
ACTIONS = {}
"""
_numbers = count()
FROZEN = ALL_RELEASES_STRICT - 1
"""The last cluster version that gave the frozen verdicts."""


@pytest.fixture
def release(monkeypatch):
    """Makes the module of an App with these actors and options."""

    def make(source, actors="Account", options=""):
        if "scratch" not in options:  # A release from older rules needs the option.
            options = f"scratch=[], {options}"
        module = ModuleType(f"release_{next(_numbers)}")
        text, file = (
            f"{IMPORTS}{source}\napp = App(actors=[{actors}], {options})\n",
            f"{module.__name__}.py",
        )
        monkeypatch.setitem(sys.modules, module.__name__, module)
        monkeypatch.setitem(linecache.cache, file, (len(text), None, text.splitlines(True), file))
        exec(compile(text, file, "exec"), vars(module))  # noqa: S102
        return module

    return make


@pytest.fixture
def frozen_verdicts(monkeypatch):
    """Every `Folded` starts and releases under that version, so it writes the log of an older leftfold."""
    monkeypatch.setattr(testing, "NEWEST", FROZEN)
    monkeypatch.setitem(testing.Folded.__init__.__kwdefaults__, "rules", FROZEN)


@pytest.fixture
def strict(release):
    """Like `release`, for an App whose releases are strict under older cluster versions too."""

    def make(source, actors="Account", options=""):
        return release(source, actors, f"strict_releases=True, {options}")

    return make
