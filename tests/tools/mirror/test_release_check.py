"""What `leftfold upgrade --check` says about the mirrored tables. None of it needs PostgreSQL."""

import json

import pytest
from imported_modules import imports_undone
from processes.command import leftfold
from processes.replica import replica

from leftfold.runtime.builds.load_app import load_app
from leftfold.tools.mirror.release_check import changes_between
from leftfold.tools.mirror.selection import Selection
from leftfold.tools.replicas.mirror_record import MirrorRecord, mirror_records

SHOP = """
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated
from leftfold import Actor, App, Was, command

@dataclass
class Card:
    {card}

class Customer(Actor[str]{options}):
    cards: list[Card] = []
    {customer}

    @command
    def open(self) -> None: ...

class Login(Actor[str]):
    {login}

app = App(actors=[Customer, Login])
"""
OLD = SHOP.format(
    card="brand: str = ''",
    options="",
    customer="owed: int = 0; fax: str = ''; name: str = ''; bills: dict[int, int] = {}",
    login="user: str = ''",
)
NEW = SHOP.format(
    card="kind: Annotated[str, Was('brand')] = ''; number: str = ''",
    options=", removed=['fax', 'bills']",
    customer="owed: Decimal = Decimal(0); title: Annotated[str, Was('name')] = ''; token: str = ''; "
    "pin: str = ''; keys: dict[str, str] = {}",
    login="user: str = ''; digest: str = ''",
)


@pytest.mark.campaign
def test_it_names_what_widens_access_or_may_stop_the_mirror(tmp_path):
    def warnings():
        done = leftfold("upgrade", "--check", "shop:app", "--dir", "data", "--json", cwd=tmp_path)
        assert done.returncode == 0, done.stdout + done.stderr
        return [text for text in json.loads(done.stdout)["warnings"] if "mirror" in text]

    (tmp_path / "shop.py").write_text(OLD)
    with replica(tmp_path / "data", "shop:app", app_directory=str(tmp_path)):
        assert (
            leftfold("call", "Customer", "a", "open", "--dir", "data", cwd=tmp_path).returncode == 0
        )
    (tmp_path / "shop.py").write_text(NEW)
    assert warnings() == []

    (tmp_path / "leftfold.toml").write_text(
        '[mirror]\nto = "postgresql:///x"\nclasses = ["Customer"]\nomit = ["Customer.pin"]'
    )
    configured = warnings()
    assert [text.partition(": ")[0].partition(". ")[0] for text in configured] == [
        "Access widens for Customer.cards.number",
        "The mirror changes the type of the column customer.owed to numeric",
        "Access widens for Customer.token",
        "The mirror removes the column customer.fax",
        "Access widens for Customer.keys",
        "The mirror drops the table customer_bills",
    ]
    assert "add Customer.cards to `omit`" in configured[0]

    MirrorRecord("db/leftfold", 0.0, classes=("Customer",)).save(tmp_path / "data")
    (running,) = set(warnings()) - set(configured)
    assert "Access widens for Customer.pin" in running and "restart the mirrors" in running


DEPOT = """
from dataclasses import dataclass, field
from typing import Any
from leftfold import Actor, App, command

@dataclass
class Crate:
    content: Any = None
    {crate}

class Depot(Actor[str]):
    crates: dict[str, Crate] = field(default_factory=dict)
    {depot}

    @command
    def open(self) -> None: ...

app = App(actors=[Depot])
"""


@pytest.mark.parametrize(
    ("classes", "omitted", "has_references", "expected"),
    [
        ("Depot", "", False, ["widens for Depot.extra:", "widens for Depot.crates.code:"]),
        ("Depot", "", True, ["widens for Depot.extra:"]),
        ("Depot Crate", "", True, ["widens for Depot.extra:", "widens for Crate.code:"]),
        ("Depot Crate", "Crate.code", True, ["widens for Depot.extra:"]),
        ("Depot Crate", "Crate.code", False, ["stops at this release. Depot.extra would show"]),
    ],
)
def test_it_follows_the_setting_references(tmp_path, classes, omitted, has_references, expected):
    for name, crate, depot in ("old", "", ""), ("new", "code: str = ''", "extra: Any = None"):
        (tmp_path / f"{name}_depot.py").write_text(DEPOT.format(crate=crate, depot=depot))
    selection = Selection((*classes.split(),), (*omitted.split(),), has_references=has_references)
    with imports_undone():
        apps = [load_app(f"{name}_depot:app", tmp_path) for name in ("old", "new")]
        sentences = [*changes_between(*apps, selection)]

    assert len(sentences) == len(expected), sentences
    assert all(part in text for part, text in zip(expected, sentences, strict=True)), sentences


def test_the_record_of_a_mirror_of_0_11_names_no_classes(tmp_path):
    (tmp_path / "mirror-0a1b2c3d.json").write_text(
        '{"target":"db/leftfold","fresh_s":1.0,"written_s":2.0,"is_writing":true,"problem":"",'
        '"warning":"","difference":""}'
    )
    (record,) = mirror_records(tmp_path).values()
    assert (record.target, record.classes) == ("db/leftfold", ())
