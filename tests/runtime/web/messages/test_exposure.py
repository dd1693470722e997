"""Which failure reasons a page may see."""

import pytest

from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.web.messages.exposure import is_internal

QUARANTINE = Quarantine(7, 0, "A101", "Room.say", "KeyError: 'secret'")


@pytest.mark.parametrize(
    ("status", "text", "is_hidden"),
    [
        (Status.REJECTED, "insufficient funds", False),
        (Status.REJECTED, f"Room 'hall' is quarantined: {QUARANTINE}", True),
        (Status.QUARANTINED, str(QUARANTINE), True),
        (Status.FAILED, "A101 Room.count: KeyError: 'secret'", True),
        (Status.BAD_REQUEST, "ValidationError: Expected `int`, got `str`", False),
        (Status.BAD_REQUEST, "KeyError: 'secret'", True),
        (Status.BAD_REQUEST, "the key is too long", False),
    ],
)
def test_the_text_of_an_exception_is_hidden(status: Status, text: str, is_hidden: bool) -> None:
    assert is_internal(status, text.encode()) == is_hidden
