"""An exporter gets past the events whose class a release or a rollback removes."""

import asyncio
import json

import pytest
from samples.accounts import account, upcaster
from samples.releases import release  # noqa: F401 (a fixture)
from services.external_services import FoldedCluster, until

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.streams.exporter import Exporter
from leftfold.runtime.streams.json_lines import JsonLines
from leftfold.runtime.streams.records import EventRecords
from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take that fixture)
pytestmark = pytest.mark.filterwarnings("ignore:W206")

SOLD = """
@event({options})
class Sold:
    price: {price}
{upcaster}
"""
TILL = """
class Till(Actor[int]):
    @command
    def sell(self) -> None:
        {emit}
        self.context.delete()
"""
EMIT = "self.context.emit(Sold(Decimal('1.50')))"


def shop(release, actors="Account, Till", **changes):
    parts = {"options": "", "price": "Decimal", "upcaster": "", "emit": EMIT} | changes
    source = SOLD + TILL if parts["emit"] else TILL
    return release(account() + source.format(**parts), actors)


def exported(cluster, module, path, format=None):
    records = EventRecords(module.app, format)
    asyncio.run(Exporter(cluster, JsonLines(str(path), ""), records, path.name, once=True).run())
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("emitting", "later", "is_rollback"),
    [
        ({}, {"emit": ""}, False),
        ({}, {"actors": "Account"}, False),
        ({}, {"actors": "Account"}, True),
        ({"options": "version=1", "upcaster": upcaster("pass")}, {}, True),
    ],
    ids=["event", "actor", "new classes", "new version"],
)
@pytest.mark.filterwarnings("ignore:Sold cannot be read")
def test_it_writes_what_the_emitting_build_would(release, tmp_path, emitting, later, is_rollback):
    emitting = shop(release, **emitting)
    later = shop(release, **later)
    cluster = FoldedCluster(later.app if is_rollback else emitting.app)
    fold = cluster.fold
    fold.upgrade(emitting.app)
    fold.at(emitting.Till, 65).sell()
    expected = exported(cluster, emitting, tmp_path / "early")
    assert [(line["key"], line["fields"]) for line in expected] == [(65, {"price": "1.50"})]
    assert exported(cluster, later, tmp_path / "before the switch") == expected
    if is_rollback:
        fold.roll_back()
    else:
        fold.upgrade(later.app)
    assert exported(cluster, later, tmp_path / "late") == expected


def test_code_that_cannot_read_a_retained_version_exports_it_but_is_refused(release, tmp_path):
    old, new = shop(release), shop(release, options="version=1, oldest=1")
    cluster = FoldedCluster(old.app)
    cluster.fold.upgrade(old.app)
    cluster.fold.at(old.Till, 65).sell()
    [line] = exported(cluster, new, tmp_path / "events")
    assert (line["key"], line["fields"]) == (65, {"price": "1.50"})
    with pytest.raises(UpgradeRefused, match="1 retained event"):
        cluster.fold.upgrade(new.app)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("price", "format"), [("Decimal", str), ("Annotated[Decimal, Was('cost')]", None)]
)
def test_a_record_that_needs_the_class_waits_for_its_code(release, tmp_path, price, format):
    old = shop(release, price=price)
    new = shop(release, emit="")
    cluster = FoldedCluster(old.app)
    cluster.fold.at(old.Till, 65).sell()
    with pytest.raises(OperatorError, match="the cluster's code"):
        exported(cluster, new, tmp_path / "events", format)
    cluster.fold.upgrade(new.app)
    with pytest.raises(OperatorError, match="the code that emitted them"):
        exported(cluster, new, tmp_path / "events", format)
    assert len(exported(cluster, old, tmp_path / "events", format)) == 1
    assert len(exported(cluster, new, tmp_path / "events", format)) == 1


def test_one_exporter_with_the_next_code_runs_through_the_release(release, tmp_path):
    old = shop(release)
    parts = {"options": "", "price": "Decimal", "upcaster": "", "emit": EMIT}
    source = (SOLD + TILL).format(**parts).replace("Sold", "Settled")
    new = release(account() + source, "Account, Till")
    cluster, path = FoldedCluster(old.app), tmp_path / "events"
    exporter = Exporter(cluster, JsonLines(str(path), ""), EventRecords(new.app), "events")

    async def main():
        task = asyncio.create_task(exporter.run())
        for count, build in enumerate([old, old, new], 1):
            cluster.fold.upgrade(build.app)
            cluster.fold.at(build.Till, 65).sell()
            await until(lambda count=count: exporter.written == count, task)

    asyncio.run(main())
    names = [json.loads(line)["message"] for line in path.read_text().splitlines()]
    assert names == ["Sold", "Sold", "Settled"]
