"""Makes builds of an app from source text, for tests of releases."""

import sys
from textwrap import dedent
from types import ModuleType

HEAD = """
from dataclasses import dataclass, field
from datetime import timedelta
from decimal import Decimal
from typing import Annotated, NamedTuple

from leftfold import *
"""


def build_from(monkeypatch, *parts, name="shop"):
    """Return a new module with the parts of this source. It replaces an earlier build's module."""
    module = ModuleType(name)
    monkeypatch.setitem(sys.modules, name, module)
    exec("\n".join(map(dedent, (HEAD, *parts))), vars(module))  # noqa: S102
    return module
