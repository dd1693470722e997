"""A tool that loads an app reports its mistakes together, each with its own line."""

import re
import sys

import pytest

from leftfold.runtime.builds.load_app import load_module
from leftfold.runtime.errors import OperatorError

SOURCE = """\
from dataclasses import dataclass
from pydantic import BaseModel
from leftfold import Actor, App, command, event

@event
class Noted:
    data: bytearray  # Noted.data: ByteArray is refused
    tags: list[int] | set[int]  # Noted.tags: Type unions
    names: dict[int, str] | dict[str, int]  # Noted.names: Type unions

@dataclass
class Line:
    view: memoryview  # Line.view: MemoryView is refused

class Form(BaseModel):
    age: int

class Shop(Actor[str]):
    form: Form | None = None

    @command  # Shop.add.raw: ByteArray is refused
    def add(self, raw: bytearray, line: Line) -> None: ...

    @command  # Shop.rename: annotate `first` ; Shop.rename: annotate `last`
    def rename(self, first, last) -> None: ...

    @command  # the actor Shop holds objects that only the state can
    def show(self) -> Shop:
        return self

    @command(web=True)  # Shop.count has no guard
    def count(self) -> None:
        self.total = 1  # Shop.count assigns total, which is no field

app = App(actors=[Shop])
"""


def test_mistakes_in_types_and_in_code_come_together(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    (tmp_path / "one_round.py").write_text(SOURCE)
    with pytest.raises(OperatorError) as refusal:
        load_module("one_round", tmp_path)

    reported = str(refusal.value).splitlines()[1:]
    expected = [
        f"{re.escape(text)}.*one_round.py:{number}\\)"
        for number, line in enumerate(SOURCE.splitlines(), 1)
        for text in filter(None, line.partition("  # ")[2].split(" ; "))
    ]
    missing = [each for each in expected if not any(re.search(each, line) for line in reported)]
    assert (missing, len(reported)) == ([], len(expected)), refusal.value
