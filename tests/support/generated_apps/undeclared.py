"""The types whose values are stored as what they are: `Any` and its relatives, enums of tuples,
pydantic's models, and a diary of plain objects.

A *diary* is a field that no message names. Each write to its actor adds an entry, which is linked to its
neighbors in both directions, holds a copy of the written value, reads the clock and draws. It also has a
*kit* of containers and helpers, which the next entry changes.
"""

import json
from datetime import datetime
from uuid import UUID
from zoneinfo import ZoneInfo

from attrs import evolve, frozen

from .field_types import INT, Class, Enumeration, Items, Mapping, Type
from .findings import Wrong, expect
from .values import Entry, is_json

JSON_ALIAS = "type Json = None | bool | int | float | str | list[Json] | dict[str, Json]"
COMPUTED = "starts_blank"
COMPUTED_SOURCE = f"""
    @pydantic.computed_field
    @property
    def {COMPUTED}(self) -> bool:
        return self.{{first}} is None"""


@frozen
class TupleEnum(Enumeration):
    """An enum whose values are tuples. Messages hold a member's value, and the state its name."""

    family = "union"
    is_open = True

    def to_json(self, value):
        return [*super().to_json(value)]

    def unmarked(self, value, shown):
        is_value = isinstance(
            shown, list
        )  # As in a column of declared tuples, which hold no object.
        return shown if is_value else [*super().unmarked(value, shown)]


@frozen
class Untyped(Type):
    """An annotation that says little or nothing, over values that are drawn from another type."""

    spelling: str
    values: Type
    kind = "any"
    family = "union"
    is_open = True

    @property
    def parts(self):
        return (self.values,)

    def annotation(self):
        return self.spelling

    def definition(self):
        return JSON_ALIAS if self.spelling == "Json" else ""

    def draw(self, rng):
        return self.values.draw(rng)

    def plainest(self):
        return self.values.plainest()

    def holds(self, value):
        return self.values.holds(value)

    def children(self, value):
        return [(self.values, value)]

    def smaller(self, value):
        return self.values.smaller(value)

    def fits_json(self, value):
        return is_json(value)

    def is_shown(self, value, shown, format):
        self.values.check(value, shown, format.under_any())
        return True

    def to_json(self, value):
        return self.values.to_json(value)

    def to_javascript(self, value):
        return f"JSON.parse({json.dumps(json.dumps(self.to_json(value)))})"


@frozen
class BareList(Items):
    """Its items are `Untyped`."""

    def annotation(self):
        return "list"


@frozen
class BareDict(Mapping):
    """Its keys and its values are `Untyped`."""

    def annotation(self):
        return "dict"

    def fits_json(self, value):
        return is_json(value)

    def is_shown(self, value, shown, format):
        if format.is_state and not format.is_sql and not format.is_undeclared:
            shown = self.without_marks(value, shown, format)
        return super().is_shown(value, shown, format)

    def to_json(self, value):
        return Mapping(self.kind, self.key.values, self.item).to_json(value)


@frozen
class BaseModel(Class):
    """A model of pydantic's."""

    flavor: str = "model"
    has_computed: bool = False
    """Whether a computed field tells if the first field is None."""

    def is_shown(self, value, shown, format):
        if self.has_computed and format.has_computed:
            (_, first), *_ = self.children(value)
            if not isinstance(shown, dict) or shown.get(COMPUTED) is not (first is None):
                return False
            shown = {name: item for name, item in shown.items() if name != COMPUTED}
        return super().is_shown(value, shown, format)

    def definition(self):
        lines = [f"    {name}: {type_.annotation()}" for name, type_ in self.fields]
        if self.has_computed:
            lines.append(COMPUTED_SOURCE.format(first=self.fields[0][0]))
        head = f"class {self.name}(pydantic.BaseModel, allow_inf_nan=True):"
        return "\n".join([head, *(lines or ["    pass"])])


DIARIES = {
    "a plain class": "list[{name}]",
    "a subclass": "list[{name}Base]",
    "a bare list": "list",
    "Any": "Any",
    "a recursive alias": "{name}Tree",
}
"""The ways to declare a diary."""
ENTRY_CHANGES = ("nothing", "add with a default", "add by an upcaster", "remove", "rename")
"""What the upgrade does to an attribute of the entries, or to the name of their class."""
ZONE = "Australia/Lord_Howe"
SECRET, MASK = "a secret of the diary", "**********"

ENTRY = f"""\
@dataclass
class {{name}}Base:
    pass


{{head}}
    {{constant}}

    def __init__(self, field_number, value, diary, now):
        self.field_number, self.value = field_number, deepcopy(value)
        self.before, self.after = diary[-1] if diary else None, None
        self.at = datetime.datetime.now(zoneinfo.ZoneInfo({ZONE!r}))
        self.id, self.lot = uuid.uuid4(), random.random()
        self.secret = pydantic.SecretStr({SECRET!r})
        self.kit = Kit(diary[-1].kit.dice if diary else random.Random(1))
        {{attributes}}
        if diary:
            diary[-1].after = self
            diary[-1].kit.use()
            expect_no_earlier_result(diary[0].kit.summary, now)
        check_diary([*diary, self], now)


type {{name}}Tree = list[{{name}}Tree] | {{cls}}\
"""
CHECK_DIARY = """\
@dataclass(frozen=True)
class Grade:
    points: int


class Stages:
    def __init__(self):
        self.by_name = {"first": [Grade(1)]}


STAGES, SQUARES = Stages(), {}


def square_of(number):
    if number not in SQUARES:
        SQUARES[number] = number * number
    return SQUARES[number]


class Part:
    def __init__(self):
        self.uses = 0


class Kit:
    def __init__(self, dice):
        self.grade = STAGES.by_name["first"][0]
        self.dice, self.roll, self.stage = dice, dice.getrandbits(32), None
        self.order, self.ladder = OrderedDict(a=1, b=2), SortedDict({2: Fraction(1, 3)})
        self.ids, self.seen = itertools.count(5), set()
        self.lowest, self.note = partial(min, self.ladder), self.see
        self.jobs, self.raw, self.grid = queue.PriorityQueue(), bytearray(b"a"), numpy.zeros(2)
        self.fixed, self.part = (numpy.int8(3), pathlib.Path("/a")), Part()
        self.peek, self.fields = lambda at=0: self.grid[at], vars(self.part)
        self.notes = defaultdict(lambda: [len(self.seen)])

    def see(self, number):
        self.seen.add(number)

    def use(self):
        self.order.move_to_end("a")
        self.ladder[1] = self.stage = next(self.ids)
        self.note(7)
        self.jobs.put(4)
        self.raw += b"b"
        self.notes[0].append(0)
        self.notes.default_factory = self.seen.__len__
        self.grid[0] = self.fields["uses"] = 1

    def is_consistent(self):
        uses = [self.jobs.qsize(), len(self.raw) - 1, self.peek(), self.part.uses]
        uses += [len(self.notes), self.notes.default_factory() == 1]
        return uses == [len(self.seen)] * 6 and self.fixed == (3, pathlib.Path("/a"))

    def summary(self):
        return [*self.order], self.lowest(), repr(self.ids), self.seen, self.stage


def check_diary(entries, now):
    dice = random.Random(1)
    if square_of(len(entries)) != len(entries) ** 2:
        raise SystemError("a memo is wrong")
    for entry in entries:
        if entry.kit.grade is not STAGES.by_name["first"][0]:
            raise SystemError("a constant has become a copy")
        new = ["a", "b"], 2, "count(5)", set(), None
        used = ["b", "a"], 1, "count(6)", {7}, 5
        if entry.kit.summary() != (used if entry.after else new) or not entry.kit.is_consistent():
            raise SystemError("a kit has lost a change, or kept one that was undone")
        if entry.kit.roll != dice.getrandbits(32):
            raise SystemError("the dice have lost their position")
    if entries[-1].at < now or len({(each.id, each.lot) for each in entries}) < len(entries):
        raise SystemError("the clock is behind the log, or a draw has repeated")
    for earlier, later in itertools.pairwise(entries):
        if earlier.after is not later or later.before is not earlier:
            raise SystemError("an entry has become two")
        if earlier.at.timestamp() >= later.at.timestamp() or earlier.at.tzinfo != later.at.tzinfo:
            raise SystemError("the clock has stood still, or a zone is lost")\
"""


@frozen
class Diary(Type):
    """The model holds it as a list of `Entry`."""

    name: str
    """That of its entries' class, before the upgrade."""
    declared_as: str
    change: str
    written: tuple = ()
    """The types of the actor's fields."""
    is_upgraded: bool = False
    kind = "diary"
    family = "array"
    is_open = True

    def has(self, change):
        return self.is_upgraded and self.change == change

    @property
    def cls(self):
        return self.name + "2" * self.has("rename")

    @property
    def removed(self):
        return [f"{self.name}.draft"] * self.has("remove")

    def annotation(self):
        return DIARIES[self.declared_as].format(name=self.name)

    def definition(self):
        has_fee = self.has("add with a default") or self.has("add by an upcaster")
        attributes = ["self.draft = 0"] * (not self.has("remove"))
        attributes += ["self.fee = field_number"] * has_fee
        base = f"({self.name}Base)" * (self.declared_as == "a subclass")
        source = ENTRY.format(
            name=self.name,
            cls=self.cls,
            head=f"class {self.cls}{base}:",
            constant="fee = None" if self.has("add with a default") else "__hash__ = None",
            attributes="; ".join(attributes),
        )
        return source + f"\n{self.name} = {self.cls}" * self.has("rename")

    def upcaster(self, version):
        """The source of a member of the actor."""
        return (
            f"@upcast(from_version={version}, of={self.cls})\n@staticmethod\ndef lift_entry(old):\n"
            '    return old | {"fee": old["field_number"]}'
        )

    def entry(self, field_number, value, step):
        has_fee = self.has("add with a default") or self.has("add by an upcaster")
        return Entry(field_number, value, field_number if has_fee else None, step)

    def converted(self, entries):
        """Those that were stored before the upgrade."""
        if self.has("add by an upcaster"):
            return [evolve(entry, fee=entry.field_number) for entry in entries]
        return entries

    def children(self, value):
        return []

    def check(self, value, shown, format):
        """Each entry is shown in full once, in the list, and its neighbors refer to that place."""
        shown = format.parsed(shown)
        expect("length of a diary", len(shown), len(value))
        for at, (entry, fields) in enumerate(zip(value, map(format.parsed, shown), strict=True)):
            links = {"before": at - 1, "after": at + 1}
            for name, place in links.items():
                _check_link(fields.get(name), place, len(value), format.is_sql)
            self._check_entry(entry, fields, format.under_any())

    def _check_entry(self, entry, fields, format):
        names = {"$class", "field_number", "value", "before", "after", "at", "id", "lot", "secret"}
        names |= {"kit"}
        names |= {"draft"} if not self.has("remove") else set()
        names |= {"fee"} if entry.fee is not None else set()
        expect("attributes of an entry", sorted(fields), sorted(names))
        expect("class of an entry", fields["$class"], self.cls)
        expect("class of a kit", fields["kit"]["$class"], "Kit")
        expect("fee", fields.get("fee"), entry.fee)
        expect("secret", fields["secret"], {"$class": "SecretStr", "$value": MASK})
        INT.check(entry.field_number, fields["field_number"], format)
        self.written[entry.field_number].check(entry.value, fields["value"], format)
        expect("version of a UUID", UUID(fields["id"]["$value"]).version, 4)
        text, _, zone = fields["at"]["$value"].partition("[")
        at = datetime.fromisoformat(text)
        expect("zone", zone.partition("]")[0], ZONE)
        expect("offset", at.utcoffset(), at.astimezone(ZoneInfo(ZONE)).utcoffset())


def _check_link(shown, place, length, is_sql):
    """In SQL, each item of a declared list is a tree of its own, in which its neighbors are shown."""
    if not 0 <= place < length:
        expect("end of a diary", shown, None)
    elif is_sql and "$class" in shown:
        expect("way back", {"$ref": ""} in (shown["before"], shown["after"]), True)
    elif not shown.get("$ref", "").endswith(f"[{place}]"):
        raise Wrong("wrong reference", f"{shown!r}, expected one to [{place}]")
