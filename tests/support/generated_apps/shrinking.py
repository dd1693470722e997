"""Makes a case smaller for as long as it has the same finding, and writes it as a test."""

from textwrap import indent

from attrs import evolve

from .app_source import app_source
from .cases import Call
from .drawing import is_possible
from .field_types import INT, STR
from .values import source


def shrink(case, fails):
    """`fails` takes a case, and returns whether it still has the finding."""
    tried, is_smaller = {repr(case)}, True
    while is_smaller:
        is_smaller = False
        for simplify in (_fewer_readers, _fewer_steps, _smaller_app, _simpler_calls):
            while smaller := _first_failing(simplify(case), fails, tried):
                case, is_smaller = smaller, True
    return case


def _first_failing(candidates, fails, tried):
    for case in candidates:
        fields = [case.actors[call.actor].fields[call.field] for call in case.calls]
        if fields and all(map(is_possible, case.calls, fields)) and repr(case) not in tried:
            tried.add(repr(case))
            if fails(case):
                return case
    return None


def _without(items, at, count=1):
    return (*items[:at], *items[at + count :])


def _replaced(items, at, item):
    return (*items[:at], item, *items[at + 1 :])


def _fewer_readers(case):
    if case.readers:
        yield evolve(case, readers=())
    yield from (evolve(case, readers=(name,)) for name in case.readers)


def _fewer_steps(case):
    count = len(case.steps)
    while count := count // 2:
        for at in range(0, len(case.steps), count):
            yield evolve(case, steps=_without(case.steps, at, count))


def _with_calls(case, change):
    """`change` returns a call's replacement, or None to leave it out."""
    steps = (change(step) if isinstance(step, Call) else step for step in case.steps)
    return evolve(case, steps=tuple(filter(None, steps)))


def _smaller_app(case):
    for number, actor in enumerate(case.actors):
        yield _without_actor(case, number)
        for at in range(len(actor.fields)) if len(actor.fields) > 1 else ():
            yield _without_field(case, number, at)
    for number, actor in enumerate(case.actors):
        for change in (
            *({"is_renamed": False}, {"is_plain": True}),
            *({"diary": None}, {"name": f"Thing{number}"}),
        ):
            yield evolve(case, actors=_replaced(case.actors, number, evolve(actor, **change)))
        yield _with_string_keys(case, number)
        for at in range(len(actor.fields)):
            yield from _simpler_field(case, number, at)


def _without_actor(case, number):
    def change(call):
        return call.actor != number and evolve(call, actor=call.actor - (call.actor > number))

    return _with_calls(evolve(case, actors=_without(case.actors, number)), change)


def _with_fields(case, number, fields):
    actor = evolve(case.actors[number], fields=fields)
    return evolve(case, actors=_replaced(case.actors, number, actor))


def _without_field(case, number, at):
    def change(call):
        if call.actor != number:
            return call
        return call.field != at and evolve(call, field=call.field - (call.field > at))

    return _with_calls(_with_fields(case, number, _without(case.actors[number].fields, at)), change)


def _with_string_keys(case, number):
    actor, keys = case.actors[number], {}

    def change(call):
        if call.actor != number:
            return call
        return evolve(call, key=keys.setdefault(call.key, "abc"[len(keys) % 3]))

    actors = _replaced(case.actors, number, evolve(actor, key=STR, text_key=None))
    return _with_calls(evolve(case, actors=actors), change)


def _simpler_field(case, number, at):
    fields = case.actors[number].fields
    field = fields[at]
    with_field = lambda **new: _with_fields(
        case, number, _replaced(fields, at, evolve(field, **new))
    )
    for change in (
        *({"index": ""}, {"is_private": False}, {"default": field.type.plainest()}),
        *({"changes": _without(field.changes, i)} for i in range(len(field.changes))),
        *({"name": f"field{at}"}, {"method": f"write{at}"}, {"argument": "value"}),
        {"frees": False},
        {"event": f"Written{number}{at}"},
    ):
        yield with_field(**change)
    for type_ in (INT, *field.type.parts):

        def change(call, type_=type_):
            if (call.actor, call.field) != (number, at):
                return call
            inside = [value for part, value in field.type.children(call.value) if part == type_]
            return evolve(call, value=inside[0] if inside else type_.plainest())

        if type_ != field.type:
            yield _with_calls(with_field(type=type_, default=type_.plainest(), index=""), change)


def _simpler_calls(case):
    plain_source = "Folded" if case.mode == "in-process" else "blocking client"
    for at, call in enumerate(case.steps):
        if not isinstance(call, Call):
            continue
        type_ = case.actors[call.actor].fields[call.field].type
        changes = [{"route": "put"}, {"source": plain_source}, {"ending": "succeed"}]
        if source(call.value) != source(type_.plainest()):
            changes += ({"value": less} for less in (type_.plainest(), *type_.smaller(call.value)))
        for change in changes:
            yield evolve(case, steps=_replaced(case.steps, at, evolve(call, **change)))


def as_test(case):
    """A test that fails as long as the case has findings, after the app for people to read."""
    apps = [app_source(case, version) for version in range(len(case.versions))]
    shown = "\n# After the upgrade:\n".join(app.partition("\n\n\n")[2] for app in apps)
    return (
        f"{indent(shown, '# ', lambda line: True)}\n"
        "from generated_apps.pasted import *\n\n\n"
        f"def test_a_shrunk_case():\n    assert findings_of({case!r}) == []\n"
    )
