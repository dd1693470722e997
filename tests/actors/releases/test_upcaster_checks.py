"""An upcaster is checked whatever it does to a collection, and must depend on its input alone."""

import pytest
from samples.accounts import account, errors, started, upcaster
from samples.releases import frozen_verdicts, release  # noqa: F401 (fixtures)

from leftfold.testing import UpgradeRefused

# ruff: noqa: F811 (tests take those fixtures)
pytestmark = pytest.mark.usefixtures("frozen_verdicts")
V1 = ", version=1"
LINE = """
Status = Enum("Status", {!r})

@dataclass(frozen=True)
class Line:
    id: int
    status: Status
    price: int
    note: str = ""
"""
LINES = "[Line(n, Status(1 + n % 3), 7 + n, 'fragile') for n in range(6)]"
CONTAINERS = {
    "list[Line] = []": ("{}", "fields['x']", "lines"),
    "dict[int, Line] = {}": (
        "dict(enumerate({}))",
        "fields['x'].values()",
        "{line['id']: line for line in lines}",
    ),
    "list[list[Line]] = []": ("[[], {}]", "fields['x'][1]", "[lines]"),
}
"""For each field: how it is filled, how an upcaster gets its lines, and how it puts them back."""
EDITS = {
    "line | {'price': 100 * line['price']}": "as CHARGING",
    "{'id': line['id'], 'status': 1, 'price': 0}": "note is left out",
    "line | {'price': 0, 'status': line['status'] + (line['status'] > 1)}": "",
}


@pytest.mark.parametrize("edit", EDITS, ids=["hands on", "overlooks", "converts"])
@pytest.mark.parametrize(
    "choice",
    [
        "lines[1:]",
        "lines[1:2]",
        "lines[::-1]",
        "[*lines[2:], lines[0] | {'id': 9}]",
    ],
)
@pytest.mark.parametrize("field", CONTAINERS)
def test_items_that_are_edited_and_also_moved_are_checked(release, field, choice, edit):
    filled, taken, returned = CONTAINERS[field]
    code = f"lines = [{edit} for line in {taken}]; lines = {choice}; fields['x'] = {returned}"
    old = release(LINE.format("HELD PAID SENT") + account(f"x: {field}"))
    new = release(
        LINE.format("HELD CHARGING PAID SENT") + account(f"x: {field}", upcaster(code), V1)
    )
    fold = started(old, a=f"self.x = {filled.format(LINES)}")
    if EDITS[edit]:
        with pytest.raises(UpgradeRefused, match=EDITS[edit]):
            fold.upgrade(new.app)
    else:
        fold.upgrade(new.app)
        assert fold.app.written is new.app


STATE = """
import functools, itertools, uuid
NUMBERS = itertools.count()
SEEN = {}
CALLS = []
RATES = {5: 6}

def counter():
    last = 0
    def advance():
        nonlocal last
        last += 1
        return last
    return advance
advance = counter()

@functools.cache
def number_of(value):
    return next(NUMBERS)

@functools.cache
def successor(value):
    return value + 1

class Serial:
    last = 0
    seen = set()
    names = {}
    is_loaded = False

def named(number, name):
    if number not in Serial.names:
        Serial.names[number] = name
    return Serial.names[number]

def by_default(number, name, known={}):
    return known.setdefault(number, name)

def in_two_levels(name, value):
    if name not in SEEN:
        SEEN[name] = {}
    return SEEN[name].setdefault(value, value + 1)

def behind_a_flag(value):
    if value == 5 and not Serial.is_loaded:
        SEEN[5] = 6
        Serial.is_loaded = True
    return SEEN.get(value)

def first_of(value):
    global TABLE
    if TABLE is None:
        TABLE = value
    return TABLE

def remembered(value, compute):
    if value not in SEEN:
        SEEN[value] = compute(value)
    return SEEN[value]

TABLE = None
def table():
    global TABLE
    if TABLE is None:
        TABLE = {5: 6}
    return TABLE

def load():
    global TABLE
    TABLE = {5: 6}

def looked_up(value):
    if TABLE is None:
        load()
    return TABLE.get(value)
"""


@pytest.mark.parametrize(
    "code",
    [
        "fields['cents'] = next(NUMBERS)",
        "if fields['cents'] == 5: fields['cents'] = advance()",
        "fields['cents'] = number_of(fields['cents'])",
        "fields['cents'] = SEEN.setdefault(fields['cents'], 1)",
        "SEEN[fields['cents']] = 1; fields['cents'] = len(SEEN)",
        "CALLS.append(1); fields['cents'] = len(CALLS) // 100",
        "CALLS[:] = CALLS or [fields['cents']]; fields['cents'] = CALLS[0]",
        "fields['cents'] = remembered(fields['cents'], lambda _: len(SEEN))",
        "fields['cents'] = SEEN[0] = SEEN.get(0, 0) + 1",
        "fields['cents'] = int(fields['x'] in Serial.seen); Serial.seen.add(fields['x'])",
        "Serial.last += 1; fields['cents'] = Serial.last",
        "fields['cents'] = uuid.uuid4().int",
        "fields['x'] = str(fields['cents'] in SEEN); SEEN[fields['cents']] = 1",
        "fields['x'] = remembered(fields['cents'], lambda _: fields['x'].upper())",
        "fields['cents'] = remembered(fields['x'], lambda _: fields['cents']); RATES[fields['cents']]",
        "fields['x'] = named(fields['cents'], fields['x'])",
        "fields['x'] = by_default(fields['cents'], fields['x'])",
        "fields['cents'] = first_of(fields['cents'])",
    ],
)
def test_an_upcaster_with_hidden_state_is_refused_however_often_it_has_run(release, code):
    old = release(account("x: str = ''"))
    new = release(STATE + account("x: str = ''", upcaster(code), V1))
    fold = started(old, a="self.cents = 5")
    for _ in range(2):
        with pytest.raises(UpgradeRefused, match=r"Account\.from_0 .* replicas would disagree"):
            fold.upgrade(new.app)
    assert "replicas would disagree" in errors(old, new)


@pytest.mark.parametrize(
    "code",
    [
        "fields['cents'] = RATES[fields['cents']]",
        "fields['cents'] = RATES.copy().pop(5)",
        "fields['cents'] = successor(fields['cents'])",
        "fields['cents'] = remembered(fields['cents'], successor)",
        "fields['cents'] = table()[fields['cents']]",
        "fields['cents'] = looked_up(fields['cents'])",
        "fields['cents'] = in_two_levels('a', fields['cents'])",
        "fields['cents'] = behind_a_flag(fields['cents'])",
        "fields['cents'] = named(fields['cents'], fields['cents'] + 1)",
        "CALLS.append(1); fields['cents'] += counter()()",
        "numbers = itertools.count(6); fields['cents'] = max(next(numbers) for _ in 'a')",
    ],
)
def test_constants_caches_and_local_state_are_allowed(release, code):
    new = release(STATE + account("", upcaster(code), V1))
    fold = started(release(account()), a="self.cents = 5")
    fold.upgrade(new.app)
    assert fold.actor(new.Account, "a").cents == 6


@pytest.mark.parametrize(
    "code",
    [
        "fields['cents'] = int(domain in SEEN); SEEN[domain] = 1",
        "fields['cents'] = remembered(domain, lambda _: fields['cents'])",
    ],
)
def test_a_cache_is_tried_on_stored_actors_if_no_sample_reaches_it(release, code):
    code = f"_, domain = fields['x'].split('@'); {code}"
    new = release(STATE + account("x: str = ''", upcaster(code), V1))
    old = release(account("x: str = ''"))
    fold = started(old, a="self.x = 'a@one'", b="self.x = 'b@two'; self.cents = 5")
    with pytest.raises(UpgradeRefused, match="earlier calls have left in SEEN"):
        fold.upgrade(new.app)
    fold.check_replay()
