"""Reads a table of tiny apps. Each is a `Shop` actor, next to the classes of TEMPLATE:

    ## what it shows [refused]
    code at the top of the module
    --
    the members of Shop
    --
    what the command `step` does with its argument `n`
    >>> what a client evaluates, with `shop` as its proxy

Leading parts may be left out. Without `>>>`, the client calls `step` with 1, 2 and 3, and gets the
`repr` of what it returns. `[refused]` says that leftfold cannot do what plain Python does.
`[scratch]` says that the app lists its module in `scratch=`, and is refused without that.
"""

import re
from textwrap import indent
from typing import NamedTuple

TEMPLATE = """\
import copy, dataclasses, functools, heapq, itertools, json
from collections import Counter, defaultdict, deque
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum, auto
from typing import *
from uuid import UUID
from {library} import Actor, App, Effect, GaveUp, Rejected, command, effect, event, index
from {library} import on_result, query, state, timer

HOUR = timedelta(hours=1)

class Status(Enum):
    NEW = "new"
    PAID = "paid"

@dataclass
class Line:
    sku: str = ""
    count: int = 0

class Wallet(Actor[str]):
    cents: int = index(0, ordered=True)
    owner: str | None = None
    status: Status = Status.NEW
    tags: tuple[str, ...] = ()
    lines: list[Line] = []

    @command
    def add(self, cents: int) -> int:
        self.cents += cents
        if self.cents < 0:
            raise Rejected("insufficient funds")
        return self.cents

    @command
    def keep(self, line: Line) -> Line:
        self.lines.append(line)
        return line

    @query
    def kept(self) -> list[Line]:
        return self.lines

{module}

class Shop(Actor[str]):
{members}

    @command
    def step(self, n: int) -> str:
        return repr(self.run(n))

    def run(self, n):
{body}

app = App(actors=[{actors}]{options})
"""
STEPS = [f"shop.step({n})" for n in (1, 2, 3)]


class Case(NamedTuple):
    name: str
    is_refused: bool
    module: str
    members: str
    body: str
    script: list[str]
    has_scratch: bool = False

    def source(self, library):
        """The app, with its imports from this module."""
        actors = ["Shop", "Wallet", *re.findall(r"class (\w+)\(.*Actor\[", self.module)]
        return TEMPLATE.format(
            library=library,
            module=self.module,
            members=indent(self.members, " " * 4),
            body=indent(self.body or "pass", " " * 8),
            actors=", ".join(actors),
            options=", scratch=[__name__]" if self.has_scratch else "",
        )


def read_cases(path):
    return [_case(text) for text in re.split(r"(?m)^## ", path.read_text())[1:]]


def _case(text):
    title, *lines = text.strip().splitlines()
    script = [line.removeprefix(">>> ") for line in lines if line.startswith(">>> ")]
    code = "\n".join(line for line in lines if not line.startswith(">>> "))
    *_, module, members, body = "", "", *(part.strip() for part in re.split(r"(?m)^--$", code))
    name, _, mark = re.fullmatch(r"(.*?)( \[(refused|scratch)\])?", title).groups()
    return Case(name, mark == "refused", module, members, body, script or STEPS, mark == "scratch")
