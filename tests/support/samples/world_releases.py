"""A line of releases of the app in object_worlds.py. None changes what `picture` shows, so one world in
plain Python is the oracle for all of them."""

import re
from pathlib import Path

from . import object_worlds

BEGINS_NAMED = "        self.peers = {self}\n"
PICTURED = "parts = [*vars(value).items()]"
ADDED = "rank", "tier"
ADDED_FIELDS = "fee", "marks"
TICKET = "class Ticket:\n    held: Any\n"
UPCASTER = """class Holder(Actor[str], version=1):
    @upcast(from_version=0, of=Named)
    @staticmethod
    def _add_tier(old):
        return old | {"tier": len(old["name"])}

"""
CHANGES = (
    {
        PICTURED: f"parts = [each for each in vars(value).items() if each[0] not in {ADDED + ADDED_FIELDS}]",
        "Rejected, command\n": "Rejected, command, upcast\n",
    },
    {
        BEGINS_NAMED: f"{BEGINS_NAMED}        self.rank = 1\n",
        "def __hash__": "rank = 0\n\n    def __hash__",
    },
    {"class Slotted:": "class Renamed:", "class Named:": "Slotted = Renamed\n\n\nclass Named:"},
    {"def note(self": "def forget(self) -> None: ...\n\n    def note(self"},
    {TICKET: f"{TICKET}    fee: int = 0\n    marks: list[int] = field(default_factory=list)\n"},
    {
        BEGINS_NAMED: f"{BEGINS_NAMED}        self.tier = len(name)\n",
        "class Holder(Actor[str]):\n": UPCASTER,
    },
)
"""What each release replaces in the one before: nothing that is stored; an attribute with a default; the
name of a class; a method; fields with defaults; an attribute that an upcaster adds."""
LAST = len(CHANGES) - 1


def source(number):
    text = Path(object_worlds.__file__).read_text()
    for change in CHANGES[: number + 1]:
        for old, new in change.items():
            assert text.count(old) == 1, old
            text = text.replace(old, new)
    return text


def pictured(module, world):
    """The same text for equal worlds, whichever release their classes are from."""
    text = re.sub(r"<class '[\w.]*\.", "<class '", repr(module.picture(world)))
    return text.replace("Renamed", "Slotted")


def has_attributes_of(number, world):
    """Whether the objects have what this release and those before it have added, and no more."""
    expected = [number >= 1, number == LAST]
    fields = {"fee": 0, "marks": []} if number >= LAST - 1 else {}
    has_fields = all(vars(each) == {"held": each.held} | fields for each in world.tickets)
    return has_fields and all(
        [hasattr(each, name) for name in ADDED] == expected
        and getattr(each, "tier", len(each.name)) == len(each.name)
        for each in world.named
    )
