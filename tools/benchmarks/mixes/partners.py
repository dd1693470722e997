"""The warehouse's payment provider and carrier, which answer at once."""

from decimal import Decimal

from leftfold import runs

from .warehouse import BuyLabel, Charge, Label


@runs(Charge)
async def charge(charge: Charge, key: str) -> str | None:
    return f"receipt-{charge.order}"


@runs(BuyLabel)
async def buy_label(label: BuyLabel, key: str) -> Label | None:
    return Label(f"track-{label.order}", Decimal("4.90"))
