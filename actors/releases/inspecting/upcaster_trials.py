"""Tries a new build's upcasters on made-up objects, to find mistakes before they damage real data.

An *upcaster* converts an object's fields for a new version of its class. It gets them as plain
values, so a Decimal arrives as text. A *sample* is a made-up object of the old class in that form,
and a *variant* is a number that picks its booleans, enum members and union alternatives. The trials
find upcasters that:

- compute with the text of a Decimal, so that `2 * "10"` gives "1010" (`check_upcasters`);
- give results that depend on more than their input (`impure_upcasters`);
- write a field that their class lacks (`invented_fields`).

An upcaster that raises for a sample is not at fault, since the sample's values may make no sense.
The results depend only on the code of the two builds and on replicated state, so all replicas
agree.

Throughout, `was` is the old schema's description of a class, `now` has the new build's upcasters
for that class, and `table` is "actors" or "messages". A *step* is the upcaster from one version to
the next: `now.steps[version]` is its name and its function, and `now.lift_once` runs it. A schema
tells classes of the same name apart by a suffix, as in "Line~2", which `partition("~")` removes.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from decimal import Decimal, localcontext
from itertools import count
from typing import Any, NoReturn, cast

from ... import _native
from ...app import App
from ...checks.notices.app_warnings import warn
from ...codec.integers import encode
from ...codec.records import field_names, is_record
from ...codec.unions import TAG
from ...errors import UpcastFailed
from ...message import message_versions
from ...protocol.rules import Rules
from ...schema.compatibility import Incompatibility
from ...schema.field_compatibility import Schema, alternatives, names_of
from ...schema.schema import split_type
from ...versions import Fields, Versions
from .code_reading import strings_in
from .upcaster_caches import CacheTrial
from .upcaster_state import caches_of, state_of

DECIMAL = "7531"
"""The text of every Decimal in a sample. An upcaster that multiplies it, or adds two, repeats these
digits, which `_repeats` then finds in the result."""
SCALARS: dict[str, object] = {
    "None": None,
    "int": 2,
    "float": 2.5,
    "str": "a",
    "SecretStr": "a",
    "URL": "https://example.com/",
    "bytes": b"a",
    "Decimal": DECIMAL,
    "UUID": "00000000-0000-4000-8000-000000000000",
    "datetime": datetime(2020, 1, 2, tzinfo=UTC),
    "ZoneInfo": "Europe/Berlin",
    "date": "2020-01-02",
    "time": "12:00:00",
    "timedelta": "PT1S",
}
OTHER_SCALARS: dict[object, object] = {
    SCALARS["int"]: 3,
    SCALARS["float"]: 3.5,
    SCALARS["str"]: "b",
    SCALARS["bytes"]: b"b",
    SCALARS["Decimal"]: "8642",
    SCALARS["UUID"]: "00000000-0000-4000-8000-000000000001",
    SCALARS["datetime"]: datetime(2021, 2, 3, tzinfo=UTC),
    SCALARS["ZoneInfo"]: "Asia/Tokyo",
    SCALARS["date"]: "2021-02-03",
    SCALARS["time"]: "13:00:00",
    SCALARS["timedelta"]: "PT2S",
}
"""A second value of the same type for each value in SCALARS."""
VARIANTS = 8
"""The number of samples of each class. They differ in their booleans, enums and unions, to reach
more branches."""
DEPTH_MAX = 6
SAMPLE_BYTES_MAX = 1 << 14
"""A larger actor is not used as a sample, since a trial converts it about a hundred times."""
_TRIAL_NUMBERS = count()


class _Compared(Exception):
    """An upcaster has asked which of two texts is greater."""


class _DecimalText(str):
    """Stands in for the text of a Decimal, to find out whether an upcaster orders it."""

    def _refuse(self, other: object) -> NoReturn:
        raise _Compared if isinstance(other, str) else TypeError

    __lt__ = __le__ = __gt__ = __ge__ = _refuse


def try_upcasters(old: App, new: App, rules: Rules) -> None:
    """Run `check_upcasters` for a build that is to be activated under these rules."""
    with localcontext() if rules.upcasters_isolated else nullcontext():
        check_upcasters(
            old, new, may_refuse=rules.upcasters_tried, is_isolated=rules.upcasters_isolated
        )


def check_upcasters(old: App, new: App, *, may_refuse: bool, is_isolated: bool = True) -> None:
    """Warn of an upcaster that would corrupt its data, or with `may_refuse` raise UpcastFailed.

    With `is_isolated`, samples that are duplicates or have no Decimal are skipped. Without it, as
    under older rules, each run of an upcaster may have lasting effects, so a replay skips none.
    """
    schema = old.shared_schema()
    remedy = 'Name the type of that field, as in @upcast(..., types={"euros": Decimal})'
    for _, _, was, now in upcast_classes(schema, new):
        variants = [*range(VARIANTS)]
        if is_isolated:
            distinct = _distinct_variants(schema, was, VARIANTS)
            variants = [variant for text, variant in distinct.items() if DECIMAL in text]
        if step := _repeating_step(schema, was, now, variants):
            name, upcaster = step
            problem = (
                f"{name} multiplies or adds the text of a Decimal, so 2 * 10 would become 1010"
            )
            if may_refuse:
                raise UpcastFailed(f"{problem}. {remedy}")
            warn("W205", problem, remedy, at=upcaster)
        elif not is_isolated and (step := _comparing_step(schema, was, now, variants)):
            name, upcaster = step
            problem = f"{name} compares the text of a Decimal, so 9 would be greater than 10"
            warn("W205", problem, remedy, at=upcaster)


def impure_upcasters(
    old: Schema, new: App, stored_actors: Callable[[int], list[Fields]] | None = None
) -> Iterator[Incompatibility]:
    """Yield a problem for each class whose upcasters could give replicas different results.

    `stored_actors` returns a few actors of a type, for an upcaster that rejects made-up values.
    """
    for table, id, was, now in _all_upcast_classes(old, new):
        is_tried = not _gets_objects(new, table, id, was)
        # Three tests run until one fails: reading the code, converting one sample twice, and
        # trying whether the caches are real (upcaster_caches.py).
        problem = _kept_state_problem(was, now)
        if is_tried and not problem:
            problem = _varying_result(old, was, now)
        if is_tried and not problem and (trial := _cache_trial(was, now)):
            first = _sample_record(old, was, variant=0, depth=0)
            second = _replaced(_sample_record(old, was, variant=1, depth=0), OTHER_SCALARS)
            trial.compare(first, second)
            if table == "actors" and stored_actors and (actors := stored_actors(int(id))):
                trial.compare(actors[0], actors[-1])
            problem = trial.problem()
        if problem:
            sentence = (
                f"{problem}, so replicas would disagree: compute its result from the fields alone, "
                "and number or compare actors in a @migration"
            )
            yield Incompatibility(table.removesuffix("s"), int(id), True, sentence)


def _kept_state_problem(was: Schema, now: Versions) -> str:
    for step in range(was["version"], now.current):
        name, upcaster = now.steps[step]
        if variables := state_of(upcaster):
            return f"{name} keeps state between its calls in {', '.join(variables)}"
    return ""


def _cache_trial(was: Schema, now: Versions) -> CacheTrial | None:
    upcasters = [now.steps[step][1] for step in range(was["version"], now.current)]
    caches = caches_of(upcasters)
    return CacheTrial(now, was["version"], caches) if caches else None


def _varying_result(old: Schema, was: Schema, now: Versions) -> str:
    """Convert one sample twice, and describe the problem if the results differ, or return "".

    This finds state that reading the code cannot, because an object or a library hides it.

    The verdict must not depend on whether this process has made the trial before, although the
    upcaster may remember what it has seen. So the compared sample has strings that the upcaster has
    never seen. Its other values are never new, because an extra conversion comes first.
    """
    new_text: dict[object, object] = {SCALARS["str"]: f"a{next(_TRIAL_NUMBERS)}"}
    sample = _sample_record(old, was, 0, 0)
    samples = [sample, _replaced(sample, new_text), _replaced(sample, new_text)]
    # An upcaster need not cope with a sample, or make anything of it that can be encoded.
    with suppress(UpcastFailed, TypeError, ValueError, OverflowError, RecursionError):
        for step in range(was["version"], now.current):
            for index, fields in enumerate(samples):
                with localcontext():
                    samples[index] = now.lift_once(step, fields)
            first, second = (_native.with_sorted_sets(encode, fields) for fields in samples[1:])
            if first != second:
                return f"{now.steps[step][0]} gives different results for the same fields"
    return ""


def _replaced(value: Any, scalars: dict[object, object]) -> Any:
    """Copy a sample, and replace each value that is a key of `scalars`."""
    if value.__class__ is dict:
        return {key: _replaced(item, scalars) for key, item in value.items()}
    if value.__class__ is list:
        return [_replaced(item, scalars) for item in value]
    return scalars.get(value, value)


def invented_fields(
    old: Schema, new: App, allowed: Collection[str] = ()
) -> Iterator[Incompatibility]:
    """Yield a problem for each class whose upcasters add a field, at any depth, that it lacks.

    A sample's made-up keys may end up as fields, so only names that the upcasters spell out count.
    The conversion checks the actors' own fields again, on the real data (versions.py).
    """
    schema = new.shared_schema()
    for table, id, was, now in upcast_classes(old, new):
        if problem := _invention(old, was, schema, schema[table][id], now, allowed):
            yield Incompatibility(table.removesuffix("s"), int(id), True, problem)


def _invention(
    old: Schema, was: Schema, new: Schema, record: Schema, now: Versions, allowed: Collection[str]
) -> str:
    """Describe the first field that a class's upcasters invent, or return "". `record` describes
    the new class.

    A key of the result is invented if the new class lacks it, an upcaster's code has it as a string
    (`spelled_out`), and the old data did not have it already (`old_fields`, or for inner classes
    `old_nested_fields`).
    """
    steps = range(was["version"], now.current)
    spelled_out = {
        text for step in steps for text in strings_in(cast(Any, now.steps[step][1]).__code__)
    }.difference(allowed)
    for variant in _distinct_variants(old, was, VARIANTS).values():
        fields = _sample_record(old, was, variant, 0)
        old_fields = {*fields}
        old_nested_fields = {f["name"] for c in old["classes"].values() for f in c["fields"]}
        with localcontext(), suppress(UpcastFailed):  # It need not cope with a sample.
            for step in steps:
                fields = now.lift_once(step, fields)
            for owner, names, name in _unknown_keys(new, record, record["name"], fields, 0):
                existing = old_fields if owner == record["name"] else old_nested_fields
                if name in spelled_out and name not in existing:
                    return now.invention(was["version"], name, owner, names)
    return ""


def _unknown_keys(
    schema: Schema, record: Schema, owner: str, fields: dict[Any, Any], depth: int
) -> Iterator[tuple[str, list[str], Any]]:
    """Yield (class name, its fields, key) for each key of an upcaster's result that is no field."""
    types = {name: field["type"] for field in record["fields"] for name in names_of(field)}
    for name, value in fields.items():
        if name in types:
            if depth >= DEPTH_MAX:
                continue
            for inner, found in _objects(schema, types[name], value):
                shown = inner.partition("~")[0]
                yield from _unknown_keys(schema, schema["classes"][inner], shown, found, depth + 1)
        elif name != TAG:
            yield owner, [*types], name


def _objects(schema: Schema, type_: Any, value: Any) -> Iterator[tuple[str, dict[Any, Any]]]:
    """Yield (class name, dict) for each dict in a plain value that stands for an object."""
    options = [split_type(option)[:2] for option in alternatives(schema, type_)]
    is_tagged = sum(kind == "class" for kind, _ in options) > 1
    is_map = value.__class__ is dict
    is_array = value.__class__ in (list, tuple)
    for kind, inner in options:
        children: Iterable[tuple[Any, Any]] = ()
        if kind == "class" and is_map:
            if not is_tagged or value.get(TAG) == inner.partition("~")[0]:
                yield inner, value
        elif kind == "dict" and is_map:
            children = ((inner[1], item) for item in value.values())
        elif kind == "tuple" and is_array:
            children = zip(inner, value, strict=False)
        elif kind in ("list", "sequence", "set", "frozenset") and is_array:
            children = ((inner, item) for item in value)
        for child_type, child in children:
            yield from _objects(schema, child_type, child)


def samples_of(old: Schema, was: Schema) -> Iterator[Fields]:
    """Yield made-up objects of an old class."""
    variants = max([VARIANTS, *map(len, old["enums"].values())])  # Each member gets its turn.
    for variant in _distinct_variants(old, was, variants).values():
        yield _sample_record(old, was, variant, 0)


def upcast_samples(old: Schema, was: Schema, now: Versions) -> Iterator[tuple[Any, Any]]:
    """Yield made-up objects of an old class, each with what the upcasters make of it."""
    for sample, copy in zip(samples_of(old, was), samples_of(old, was), strict=True):
        try:
            with localcontext():
                upcast = now.lift(was["version"], copy)  # It may change what it gets.
        except UpcastFailed:  # It need not cope with a sample.
            continue
        yield sample, upcast


def classes_of(app: App) -> Iterator[tuple[str, int, Versions]]:
    """Yield the kind, the id and the versions of each actor and message class."""
    for id, actor in sorted(app.actor_types.items()):
        yield "actor", id, actor.versions
    for id, cls in sorted(app.messages.items()):
        yield "message", id, message_versions(cls)


def upcast_classes(old: Schema, new: App) -> Iterator[tuple[str, str, Schema, Versions]]:
    """Yield (table, id, was, now) for each class that the new build upcasts. A class whose
    upcasters get real objects instead of plain values is left out, since samples have none."""
    return (
        (table, id, was, now)
        for table, id, was, now in _all_upcast_classes(old, new)
        if not _gets_objects(new, table, id, was)
    )


def _gets_objects(new: App, table: str, id: str, was: Schema) -> bool:
    return table == "actors" and new.actor_types[int(id)].graph_codec.takes_all_of(was["version"])


def _all_upcast_classes(old: Schema, new: App) -> Iterator[tuple[str, str, Schema, Versions]]:
    versions = {
        "actors": {id: actor.versions for id, actor in new.actor_types.items()},
        "messages": {id: message_versions(cls) for id, cls in new.messages.items()},
    }
    for table, by_id in versions.items():
        for id, was in old[table].items():
            if (now := by_id.get(int(id))) and now.oldest <= was["version"] < now.current:
                yield table, id, was, now


def _repeating_step(
    schema: Schema, was: Schema, now: Versions, variants: list[int]
) -> tuple[str, object] | None:
    """Return the name and the function of an upcaster that repeats a Decimal's text, or None."""
    for variant in variants:
        fields = _sample_record(schema, was, variant, 0)
        with suppress(UpcastFailed):  # It need not cope with a sample.
            for step in range(was["version"], now.current):
                fields = now.lift_once(step, fields)
                if _repeats(fields, 0):
                    return now.steps[step]
    return None


def _comparing_step(
    schema: Schema, was: Schema, now: Versions, variants: list[int]
) -> tuple[str, object] | None:
    """Return the name and the function of an upcaster that orders a Decimal's text, or None."""
    for variant in variants:
        fields = _sample_record(schema, was, variant, 0)
        for step in range(was["version"], now.current):
            # The fields that `@upcast(types=...)` names arrive with their real types.
            typed = getattr(now.steps[step][1], "__converts__", ())
            watched = {
                name: value if name in typed else _watched(value) for name, value in fields.items()
            }
            try:
                now.lift_once(step, watched)
                fields = now.lift_once(step, fields)
            except UpcastFailed as failure:
                if isinstance(failure.__cause__, _Compared):
                    return now.steps[step]
                break
    return None


def _watched(value: Any, depth: int = 0) -> Any:
    """Copy a sample, so that the text of each Decimal notices a comparison."""
    if value.__class__ is dict and depth < 2 * DEPTH_MAX:
        return {key: _watched(item, depth + 1) for key, item in value.items()}
    if value.__class__ is list and depth < 2 * DEPTH_MAX:
        return [_watched(item, depth + 1) for item in value]
    return _DecimalText(value) if value.__class__ is str and value == DECIMAL else value


def _distinct_variants(schema: Schema, record: Schema, count: int) -> dict[str, int]:
    """Map the text of each distinct sample to one variant that gives it. An upcaster may be slow,
    so equal samples are tried only once."""
    return {repr(_sample_record(schema, record, variant, 0)): variant for variant in range(count)}


def _sample_record(schema: Schema, record: Schema, variant: int, depth: int) -> dict[str, Any]:
    """Make a sample of the class that `record` describes."""
    fields = record["fields"]
    return {field["name"]: _sample(schema, field["type"], variant, depth + 1) for field in fields}


def _sample(schema: Schema, type_: Any, variant: int, depth: int) -> object:
    """Make up a value of this type, in the form in which an upcaster gets it."""

    def sample(inner: Any) -> Any:
        return _sample(schema, inner, variant, depth + 1) if depth < DEPTH_MAX else None

    def choice(options: list[Any]) -> Any:
        return options[variant % len(options)] if options else None

    kind, inner, _ = split_type(type_)
    match kind:
        case "list" | "sequence" | "set" | "frozenset":
            return [sample(inner), sample(inner)]
        case "tuple":
            return [*map(sample, inner)]
        case "dict":
            key = sample(inner[0])
            return {key if type(key) in (str, int, bytes) else "a": sample(inner[1])}
        case "union":
            return sample(choice(inner))
        case "literal":
            return choice(inner)
        case "enum":
            return choice([*schema["enums"][inner].values()])
        case "class":
            fields = (
                _sample_record(schema, schema["classes"][inner], variant, depth)
                if depth < DEPTH_MAX
                else {}
            )
            return fields | {TAG: inner.partition("~")[0]}
        case "bool":
            return choice([True, False])
        case _:
            return SCALARS.get(kind)


def _repeats(value: object, depth: int) -> bool:
    """Tell whether a value contains DECIMAL twice in a row, even after a conversion to a number."""
    if isinstance(value, dict | list | tuple):
        parts = cast(Any, value).values() if isinstance(value, dict) else cast(Any, value)
        return depth < 2 * DEPTH_MAX and any(_repeats(part, depth + 1) for part in parts)
    if is_record(type(value)):
        return _repeats([getattr(value, name, None) for name in field_names(type(value))], depth)
    with suppress(ValueError):  # An integer of thousands of digits.
        return isinstance(value, str | int | Decimal) and DECIMAL * 2 in str(value)
    return False
