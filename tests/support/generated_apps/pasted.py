"""Runs the generator from a test. It has every name that the repr of a case uses."""

import datetime
import json
import os
import subprocess
import sys
import zoneinfo
from decimal import Decimal
from math import inf, nan
from uuid import UUID

from paths import SUPPORT

from .cases import ActorType, Call, Case, Field
from .field_types import (
    Choice,
    Class,
    Enumeration,
    Items,
    Itself,
    Mapping,
    NamedTuple,
    NoItems,
    Scalar,
    Tuple,
    TypedDict,
    Union,
)
from .undeclared import BareDict, BareList, BaseModel, Diary, TupleEnum, Untyped
from .values import Member, Record
from .values import Url as HttpUrl

__all__ = [
    "UUID",
    "ActorType",
    "BareDict",
    "BareList",
    "BaseModel",
    "Call",
    "Case",
    "Choice",
    "Class",
    "Decimal",
    "Diary",
    "Enumeration",
    "Field",
    "HttpUrl",
    "Items",
    "Itself",
    "Mapping",
    "Member",
    "NamedTuple",
    "NoItems",
    "Record",
    "Scalar",
    "Tuple",
    "TupleEnum",
    "TypedDict",
    "Union",
    "Untyped",
    "datetime",
    "findings_of",
    "inf",
    "nan",
    "zoneinfo",
]


def generate(*arguments, stdin=""):
    """What the command line prints with --json, as a list of findings."""
    result = subprocess.run(
        [sys.executable, "-m", __package__, *map(str, arguments), "--json"],
        env=os.environ | {"PYTHONPATH": os.pathsep.join([str(SUPPORT), *sys.path])},
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode in (0, 1) and result.stdout, result.stderr
    return json.loads(result.stdout)["findings"]


def findings_of(*cases):
    """Each finding of these cases, as a line."""
    findings = generate("--cases", "-", stdin=repr(list(cases)))
    return [f"{finding['signature']}: {finding['detail']}" for finding in findings]
