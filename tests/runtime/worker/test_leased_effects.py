"""A worker with other code than the cluster's gets all of an effect, or refuses it."""

import asyncio
import runpy
from pathlib import Path
from typing import Any

import pytest
from services.external_services import FoldedCluster, until

from leftfold.actors.system_messages.system_requests import ListEffects
from leftfold.runtime.worker.process import Worker

SOURCE = """
from typing import Annotated, NamedTuple
import attrs
from leftfold import Actor, App, Effect, Was, command, effect, state

@attrs.frozen
class Money:
    {money}

@state
class Voucher:
    code: str

class Line(NamedTuple):
    price: Money

@effect
class Pay(Effect[None]):
    amount: {hint}

class Order(Actor[str]):
    @command
    def pay(self) -> None:
        self.context.start(Pay({value}))

app = App(actors=[Order])
"""
CENTS = "cents: int"
WITH_CURRENCY = "cents: int\n    currency: str = 'EUR'"
PLACES = [
    ("Money", "{}"),
    ("Money | None", "{}"),
    ("Money | Voucher", "{}"),
    ("list[Money]", "[{}]"),
    ("dict[int, list[Money]]", "{{7: [{}]}}"),
    ("tuple[int, Money]", "(2**70, {})"),
    ("Line", "Line({})"),
    ("frozenset[Money]", "frozenset([{}])"),
    ("dict[Money, int]", "{{{}: 1}}"),
    ("dict[tuple[int, int], Money]", "{{(1, 2): {}}}"),
]


def attempt(
    folder: Path, hint: str, value: str, *, cluster: str, worker: str
) -> tuple[list[Any], str]:
    """What the function was called with, and the attempt's error. Each side has its own Money."""

    def load(name: str, money: str) -> dict[str, Any]:
        path = folder / f"{name}.py"
        path.write_text(SOURCE.format(money=money, hint=hint, value=value))
        return runpy.run_path(str(path))

    def error() -> str:
        return "".join(row.last_error for row in folded.fold.ask_system(ListEffects()).rows)

    async def main() -> None:
        task = asyncio.create_task(Worker(own["app"], functions, folded, 1).run())
        await until(lambda: calls or error(), task)

    active, own, calls = load("cluster", cluster), load("worker", worker), list[Any]()
    functions = {own["app"].id_of(own["Pay"]): lambda effect, _: calls.append(effect)}
    folded = FoldedCluster(active["app"])
    folded.fold.at(active["Order"], "a").pay()
    asyncio.run(main())
    return calls, error()


@pytest.mark.parametrize(("hint", "place"), PLACES)
def test_an_effect_does_not_run_without_a_nested_field(
    hint: str, place: str, tmp_path: Path
) -> None:
    value = place.format("Money(5, 'JPY')")

    calls, error = attempt(tmp_path, hint, value, cluster=WITH_CURRENCY, worker=CENTS)

    assert calls == []
    assert "this worker's Pay has no field amount." in error
    assert error.endswith("restart the workers with the active code") and ".currency;" in error


@pytest.mark.parametrize(("hint", "place"), PLACES)
def test_a_newer_worker_runs_an_effect_with_a_renamed_and_an_added_field(
    hint: str, place: str, tmp_path: Path
) -> None:
    newer = "units: Annotated[int, Was('cents')]\n    currency: str = 'EUR'"

    calls, error = attempt(tmp_path, hint, place.format("Money(5)"), cluster=CENTS, worker=newer)

    assert "Money(units=5, currency='EUR')" in repr(calls) and not error


@pytest.mark.parametrize("other", ["cents: str", "cents: int\n    note: str"])
def test_an_effect_of_another_shape_asks_for_a_restart(other: str, tmp_path: Path) -> None:
    calls, error = attempt(tmp_path, "Money", "Money(5)", cluster=CENTS, worker=other)

    assert calls == []
    assert "this worker's Pay differs from the cluster's" in error
    assert error.endswith("restart the workers with the active code")
