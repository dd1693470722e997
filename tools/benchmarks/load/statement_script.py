"""What a user would write in place of `leftfold import`: it passes each line's credit to `ask_many`.

Its arguments are the replica's address and the file.
"""

import sys
from decimal import Decimal
from typing import Any

import msgspec

from leftfold import BlockingClient

from .statement_app import Customer


class Credit(msgspec.Struct):
    amount: Decimal


class Line(msgspec.Struct):
    key: str
    fields: Credit


def main(address: str, path: str) -> None:
    """Send each line's credit. Raises the error of the first command that fails."""
    credit: Any = Customer.credit
    with BlockingClient.connect(address) as client, open(path, "rb") as file:
        lines = map(msgspec.json.Decoder(Line).decode, file)
        pairs = ((line.key, credit(line.fields.amount)) for line in lines)
        for reply in client.ask_many(pairs, deadline_s=600):
            if isinstance(reply, Exception):
                raise reply


if __name__ == "__main__":
    main(*sys.argv[1:])
