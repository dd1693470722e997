"""The types that can give a stored value another meaning without an error, and how each may change.

The model holds what a value means: a member's name, or an item by its field. Nothing here imports
leftfold. Each type has the source of `Value`, of `make`, which turns a meaning into a value, and of
`meaning`, which does the reverse.
"""

from attrs import evolve, frozen

IDS = [f"0a1b2c3d-0000-4000-8000-00000000000{digit}" for digit in "ab"]


@frozen
class Hooked:
    """Records whose hook computes a field with this rate; 0 for no hook."""

    rate: int = 119
    is_named = False

    @property
    def source(self):
        hook = f"def __post_init__(self): self.gross = self.net * {self.rate} // 100"
        return f"""
@dataclass
class Line:
    net: int
    gross: int
    {hook if self.rate else ""}

Value = list[Line]
def make(lines): return [Line(*each) for each in lines]
def meaning(lines): return [(each.net, each.gross) for each in lines]
"""

    def draw(self, rng):
        return self.converted([(rng.choice((0, 3, 500)), 7) for _ in range(rng.randint(0, 2))])

    def changed(self, rng, _):
        return Hooked(rng.choice([rate for rate in (0, 119, 121) if rate != self.rate]))

    def keeps(self, lines, _):
        return self.converted(lines) == lines

    def converted(self, lines):
        return [(net, net * self.rate // 100 if self.rate else gross) for net, gross in lines]

    def upcast(self, _):
        gross = f"each['net'] * {self.rate} // 100" if self.rate else "each['gross']"
        return f"[each | {{'gross': {gross}}} for each in value]"


@frozen
class Keyed:
    """A dict whose keys are texts or UUIDs. Two texts may spell one UUID."""

    key: str = "str"
    is_named = False

    @property
    def source(self):
        return f"""
Value = dict[{self.key}, int]
def make(counts): return {{{self.key}(key): count for key, count in counts.items()}}
def meaning(counts): return {{str(key): count for key, count in counts.items()}}
"""

    def draw(self, rng):
        keys = rng.sample([*IDS, IDS[0].upper()], rng.randint(0, 2))
        return self.converted({key: rng.randint(1, 9) for key in keys})

    def changed(self, *_):
        return Keyed("UUID" if self.key == "str" else "str")

    def keeps(self, counts, _):
        return self.converted(counts) == counts

    def converted(self, counts):
        return {key.lower() if self.key == "UUID" else key: count for key, count in counts.items()}

    def upcast(self, _):
        return "{key.lower(): n for key, n in value.items()}" if self.key == "UUID" else "value"


@frozen
class Enumerated:
    """An enum whose members are numbered in this order."""

    names: tuple = ("NEW", "HELD", "SENT", "DONE")
    is_named = True

    @property
    def source(self):
        return f"""
Value = Enum("Value", {self.names})
def make(name): return Value[name]
def meaning(member): return member.name
"""

    def draw(self, rng):
        return rng.choice(self.names)

    def changed(self, rng, number):
        names = list(self.names)
        match rng.choice(("insert", "remove", "shuffle") if len(names) > 2 else ("insert",)):
            case "insert":
                names.insert(rng.randint(0, len(names)), f"STAGE_{number}")
            case "remove":
                names.remove(rng.choice(names))
            case "shuffle":
                rng.shuffle(names)
        return Enumerated(tuple(names))

    def keeps(self, name, old):
        return name in self.names and self.names.index(name) == old.names.index(name)

    def converted(self, name):
        return name if name in self.names else self.names[0]

    def upcast(self, old):
        return f"{[self.names.index(self.converted(name)) + 1 for name in old.names]}[value - 1]"


@frozen
class Tupled:
    """A NamedTuple. Each field has all its names, the oldest last, which stands for its meaning."""

    fields: tuple = (("net",), ("tax",), ("fee",))
    is_named = True

    @property
    def meanings(self):
        return [names[-1] for names in self.fields]

    @property
    def source(self):
        hints = (f"Annotated[int, Was{each[1:]}]" if each[1:] else "int" for each in self.fields)
        fields = (
            f"    {each[0]}: {hint} = 0" for each, hint in zip(self.fields, hints, strict=True)
        )
        names = {each[-1]: each[0] for each in self.fields}
        lines = "\n".join(fields)
        return f"""
class Value(NamedTuple):
{lines}

NAMES = {names}
def make(items): return Value(**{{NAMES[key]: item for key, item in items.items()}})
def meaning(value): return {{key: getattr(value, name) for key, name in NAMES.items()}}
"""

    def draw(self, rng):
        return dict(zip(self.meanings, rng.sample(range(1, 99), len(self.fields)), strict=True))

    def changed(self, rng, number):
        fields = list(self.fields)
        at = rng.randrange(len(fields))
        change = rng.choice(("rename", "replace", "shuffle", "rename and shuffle"))
        if change != "shuffle":
            fields[at] = (f"item_{number}", *(fields[at] if "rename" in change else ()))
        if "shuffle" in change:
            rng.shuffle(fields)
        return evolve(self, fields=tuple(fields))

    def keeps(self, _, old):
        return self.meanings == old.meanings

    def converted(self, items):
        return {key: items.get(key, 0) for key in self.meanings}

    def upcast(self, old):
        places = {key: f"value[{at}]" for at, key in enumerate(old.meanings)}
        return f"[{', '.join(places.get(key, '0') for key in self.meanings)}]"


TYPES = (Hooked, Keyed, Enumerated, Tupled)
"""Besides `source`, each has:

is_named   whether `former` and `take_timers` convert its values by name
draw       a meaning that the type can hold
changed    the type in the next release
keeps      whether it reads the bytes of an older type with the same meaning
converted  the meaning that a correct conversion gives
upcast     the expression that makes this conversion of a plain `value` of an older type
"""
