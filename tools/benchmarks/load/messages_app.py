"""One order in each kind of message, and actors that pass it on in every way."""

# The classes take the order's type from a variable, which no type checker follows.
# pyright: basic, reportInvalidTypeForm=false

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

from pydantic import BaseModel

from leftfold import Actor, App, Effect, GaveUp, command, effect, event, on_result, timer

A_DAY = timedelta(days=1)


@dataclass
class Item:
    """A line of an order."""

    sku: str
    quantity: int
    price: Decimal
    note: str = ""


@dataclass
class Order:
    """An order of dataclasses."""

    at: datetime
    items: list[Item]


class ItemModel(BaseModel):
    """The line as a model."""

    sku: str
    quantity: int
    price: Decimal
    note: str = ""


class OrderModel(BaseModel):
    """The order as a model."""

    at: datetime
    items: list[ItemModel]


def orders(count: int) -> dict[str, tuple[Any, Any]]:
    """Return an order of so many items in each kind, with its type."""
    rows: list[Any] = [
        {"sku": f"sku{number}", "quantity": number, "price": Decimal(number) / 4}
        for number in range(count)
    ]
    local = datetime(2026, 12, 24, 18, tzinfo=ZoneInfo("Europe/Oslo"))
    at, items = local.astimezone(UTC), [Item(**row) for row in rows]
    with_floats = [row | {"price": float(row["price"])} for row in rows]
    return {
        "dataclasses": (Order(at, items), Order),
        "a local datetime": (Order(local, items), Order),
        "models": (OrderModel(at=at, items=rows), OrderModel),
        "JSON under Any": ({"at": at.isoformat(), "items": with_floats}, dict[str, Any]),
        "Decimals under Any": ({"at": at, "items": rows}, dict[str, Any]),
    }


def app_for(hint: Any) -> tuple[Any, Any]:
    """Return an app whose messages hold an order of this type, and its actor class."""

    @event
    class Placed:
        order: hint

    @effect
    class Ship(Effect[bool]):
        order: hint

    class Desk(Actor[str], allow="anyone"):
        reminder: int = 0

        @command(web=True)
        def echo(self, order: hint) -> hint:
            return order

        @command
        def announce(self, order: hint) -> None:
            self.context.emit(Placed(order))

        @command
        def ship(self, order: hint) -> None:
            self.context.start(Ship(order))

        @command
        def postpone(self, order: hint) -> None:
            self.context.cancel_timer(self.reminder)
            self.reminder = self.context.set_timer(Desk.remind(order), after=A_DAY)

        @timer
        def remind(self, order: hint) -> None:
            pass

        @on_result
        def shipped(self, ship: Ship, result: bool | GaveUp) -> None:
            pass

    return App(actors=[Desk], datetimes="as_sent"), Desk


@event(web=True, needs_key=False)
class PlacedRecords:
    """An order of dataclasses as an event."""

    order: Order


@event(web=True, needs_key=False)
class PlacedModels:
    """An order of models as an event."""

    order: OrderModel


@event(web=True, needs_key=False)
class PlacedUntyped:
    """An order under `Any` as an event."""

    order: dict[str, Any]


class Till(Actor[str], allow="anyone", emits=[PlacedRecords, PlacedModels, PlacedUntyped]):
    """Returns or emits an order of any kind, so that one replica serves them all."""

    @command(web=True)
    def records(self, order: Order, emits: bool = False) -> Order | None:
        """Pass on an order of dataclasses."""
        return self.context.emit(PlacedRecords(order)) if emits else order

    @command(web=True)
    def models(self, order: OrderModel, emits: bool = False) -> OrderModel | None:
        """Pass on an order of models."""
        return self.context.emit(PlacedModels(order)) if emits else order

    @command(web=True)
    def untyped(self, order: dict[str, Any], emits: bool = False) -> dict[str, Any] | None:
        """Pass on an order under `Any`."""
        return self.context.emit(PlacedUntyped(order)) if emits else order


TILL_METHODS: dict[Any, str] = {Order: "records", OrderModel: "models", dict[str, Any]: "untyped"}
app = App(actors=[Till], name="till", datetimes="as_sent", scratch=[])
