"""The builds of a choir's app, written as the manual of 0.4.0 taught, and its verdict on each.

Most of them meet a rule that reads the app's code. Each build edits the last one that was accepted.
"""

from attrs import frozen

FIRST = """
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from leftfold import *

Voice = Enum("Voice", "ALTO BASS")
SEEN = []

class Singer(Actor[int], version=0):
    voice: Voice = Voice.ALTO
    euros: Decimal = Decimal(0)
    note: str = ""
    city: str = ""
    phone: str = ""
    solos: int = 0
    # upcasters

    @command
    def join(self) -> None:
        values = dict(euros=Decimal(self.key) / 4, note="new", city="Oslo", phone="555", solos=1)
        for name, value in values.items():
            setattr(self, name, value)
        self.voice = Voice.BASS
        self.context.schedule(Singer.remind(), every=timedelta(days=36_500))

    @timer
    def remind(self) -> None: ...

    @command(internal=True)
    def promote(self) -> None:
        self.solos += 10

class Home(Actor[int]):
    town: str = ""

    @command
    def visit(self) -> None: ...

@command
def roll_call() -> tuple[int, str]:
    return BUILD, repr([*Singer.all(), *Home.all()])
# migrations
app = App(actors=[Singer, Home], name="choir")
"""


@frozen
class Build:
    name: str
    is_accepted: bool
    source: str


def _upcaster(version, result, options=""):
    definition = (
        f"@upcast(from_version={version}{options})\n"
        "    @staticmethod\n"
        f"    def from_{version}(fields: Fields) -> Fields:\n"
        f"        return {result}\n"
    )
    return {
        f", version={version})": f", version={version + 1})",
        "# upcasters": f"{definition}    # upcasters",
    }


def _migrations(**bodies):
    definitions = (
        f"@migration\ndef {name}(context: Context) -> None:\n    {body}\n"
        for name, body in bodies.items()
    )
    return {"# migrations": "".join(definitions) + "# migrations"}


def _without(field):
    return {f'    {field}: str = ""\n': ""}


EACH = "for each in Singer.all():\n        "
CENTS = {"euros: Decimal = Decimal(0)": "cents: int = 0"}
TO_CENTS = '{"cents": int(100 * fields.pop("euros")), **fields}'
TENOR = {"ALTO BASS": "ALTO TENOR BASS"}
SINGLE_RUN = (
    f'{EACH}for old in take_timers(each, "remind"): '
    "each.context.set_timer(Singer.remind(), at=old.due)"
)
CHANGES = [
    ("a field is dropped", False, _without("note")),
    ("a Decimal is computed as text", False, CENTS | _upcaster(0, TO_CENTS)),
    ("a Decimal is converted", True, CENTS | _upcaster(0, TO_CENTS, ', types={"euros": Decimal}')),
    ("an upcaster invents a field", False, _upcaster(1, '{**fields, "sols": 2}')),
    ("an upcaster overlooks a field", False, _without("note") | _upcaster(1, "fields")),
    (
        "an upcaster mentions a field",
        True,
        _without("note") | _upcaster(1, '{**fields, "solos": len(fields["note"])}'),
    ),
    ("an upcaster counts", False, _upcaster(2, 'SEEN.append(1) or {**fields, "solos": len(SEEN)}')),
    ("an enum is renumbered", False, TENOR | _upcaster(2, "fields")),
    ("an enum is converted", True, TENOR | _upcaster(2, '{**fields, "voice": 3}')),
    (
        "a migration reads one actor",
        False,
        _without("city") | _migrations(move="Home.at(0).town = former(Singer.at(0)).city"),
    ),
    (
        "a migration skips actors in a loop",
        True,
        _without("city")
        | _migrations(move=f"{EACH}if each.key: Home.at(each.key).town = former(each).city"),
    ),
    ("a migration gets another name", False, {"def move(": "def move_cities("}),
    ("a copy is dropped", False, _without("town")),
    ("a migration reads a field", True, _migrations(dial=f"{EACH}each.solos += len(each.phone)")),
    ("a field that was read is dropped", True, _without("phone")),
    ("a schedule becomes a single run", False, _migrations(retime=SINGLE_RUN)),
    (
        "a migration overtakes a backfill",
        False,
        _migrations(promote="context.for_each(Singer.promote())", double=f"{EACH}each.solos *= 2"),
    ),
    ("a migration runs alone", True, _migrations(double=f"{EACH}each.solos *= 2")),
]


def _builds():
    active = FIRST
    for number, (name, is_accepted, edits) in enumerate([("the first", True, {}), *CHANGES]):
        source = active
        for old, new in edits.items():
            assert source.count(old) == 1, old
            source = source.replace(old, new)
        yield Build(name, is_accepted, f"{source}BUILD = {number}\n")
        if is_accepted:
            active = source


BUILDS = [*_builds()]
