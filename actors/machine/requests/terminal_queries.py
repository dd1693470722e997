"""Turns what an operator has typed into commands and corrections, by the active build's types.

These are queries, so nothing here is replicated, and a release may read or word things otherwise.
Values are JSON as `leftfold state` prints it, and a string needs no quotes. `leftfold call` builds
pydantic's classes in its own process, with `with_arguments`.

`TerminalQueries` answers the requests, and three groups of helpers follow it:

- Values. Typed text is ambiguous: `5` may be a number or a string. Each possible meaning is a
  *reading*, and the first reading that fits the declared type wins.
- Calls. Words such as `Account alice deposit cents=5` become an encoded command.
- Corrections, which change an actor's state by hand. `holds["h1"].cents=5` is split into *labels*
  (the parts of the path as typed), which become *steps* (field names, and encoded keys or indexes),
  which lead to locations (`Place` in places.py).
  Each change carries a digest of the value that it replaces.

Throughout, `info` is msgspec's description of a type, and a `member` is one alternative of a union.
A `Route` says which method takes a message. The app's *functions* are the methods of an actor that
has no key (`is_keyless`). An `Excerpt` is a path with the value that is now at its end.

Nothing is run or changed here. The terminal gets the prepared command or correction, and sends it.
"""

import difflib
import json
import re
import zlib
from collections.abc import Callable, Collection, Iterator, Sized
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import Any

import msgspec
from attrs import define, evolve
from msgspec import inspect

from ...app import App
from ...codec.integers import encode, encode_sorted
from ...codec.json_input import (
    NESTING,
    alternatives,
    decode_exactly,
    from_plain,
    type_info,
)
from ...codec.json_values import STATE, to_plain
from ...codec.parser_limits import describe_with_limit, too_deep, with_digit_limit
from ...codec.records import is_record
from ...codec.shown_values import read_shown
from ...codec.state_json import to_state
from ...codec.unfolding import UNDECLARED, TooManyValues, holds_objects, may_be_in_graph
from ...codec.unknown_fields import unknown_field
from ...errors import Rejected
from ...fields.arguments import built_from_plain, check_validated
from ...fields.constructors import constructor_of, needs_constructors, pydantic_classes
from ...fields.hooks import DataOrigin, decoding_from
from ...fields.tuple_enums import tuple_enum_in
from ...limits import ANSWER_BYTES_MAX
from ...machine_state.state import State
from ...message import is_boxed
from ...post import EncodedCommand
from ...schema.routes import NO_KEY, ActorType, Route, encode_key
from ...schema.schema import Description, text_of
from ...system_messages import operator_requests as requests
from ...system_messages.operator_requests import Step
from ..answers import Answer
from ..execution import Executor
from . import places, undeclared_paths
from .cell_values import cell_readings
from .excerpts import Excerpt
from .operator_commands import FORBIDDEN_BY_THE_APP, OperatorCommands
from .places import MISSING, NoSuchPlace, Place
from .typed_keys import key_from_text, unquoted

ROWS_MAX, TEXT_MAX = 32, 400
"""The most methods in one answer, and the most characters in each of their texts."""
SHOWN_MAX = 2_000
"""The most characters, and items, of a value that a preview shows."""
NAMED = re.compile(r"([^\W\d]\w*)=(.*)", re.DOTALL)
"""An argument that is typed as `name=value`."""
BARE_LABEL = re.compile(r"\.([^.\[=]+)|\[([^\]\"\[{]*)\]")
"""A step of a path that is not JSON: `.name`, or `[name]` without quotes."""


@define(eq=False)
class TerminalQueries:
    """Answers a query from an operator's terminal. An instance lives for one request."""

    app: App
    state: State
    executor: Executor

    def prepare_call(self, request: requests.PrepareCall) -> requests.PreparedCall:
        """Turn the words that an operator has typed into a call. If they name no method, the answer
        names the class whose methods to list.

        The words are `CLASS KEY METHOD ARGUMENT...` or `FUNCTION ARGUMENT...`. Those for a job have
        no KEY, and `request.has_key` is then false.
        """
        first, *rest = request.words or [""]
        functions = {
            _short_name(route): route for route in self._routes() if route.actor.is_keyless
        }
        # If a class and a function have the same name, the first word means the class.
        if first in functions and first not in self._actors():
            return _prepared(functions[first], NO_KEY, rest, request)
        if not first:
            return requests.PreparedCall(None, "")
        actor = self.actor_named(first, functions)
        routes = {_short_name(route): route for route in self._routes() if route.actor is actor}
        if request.has_key and rest and rest[0] in routes:
            # A key may equal a method's name, but then a method has to follow it.
            is_key_missing = len(rest) == 1 or "=" in rest[1]
            if is_key_missing:
                raise Rejected(f"the key is missing: write {actor.name} KEY {rest[0]}")
        key_words = 1 if request.has_key else 0
        if len(rest) <= key_words:  # The words name no method.
            return requests.PreparedCall(None, actor.name)
        key = self._key(actor, rest.pop(0)) if request.has_key else NO_KEY
        method_name, *arguments = rest
        by_message_class = {route.message.__name__: route for route in routes.values()}
        route = routes.get(method_name) or by_message_class.get(method_name)
        if route is None:
            suggestion = _suggestion(method_name, routes)
            raise Rejected(f"{actor.name} has no command or query {method_name}{suggestion}")
        return _prepared(route, key, arguments, request)

    def show_reply(self, request: requests.ShowReply) -> requests.Json:
        """A reply as JSON."""
        try:
            reply = self.app.decode(request.message_id, request.body, request.version)
        except Exception as error:  # noqa: BLE001 (a validator may raise anything)
            raise Rejected(describe_with_limit(error)) from None
        text = _json_in_message(reply, _reply_type(self.app.messages.get(request.message_id)))
        if len(encoded := text.encode()) > ANSWER_BYTES_MAX // 2:
            return requests.Json("", zlib.compress(encoded, 1))
        return requests.Json(text)

    def show_answer(
        self, request: requests.ShowAnswer | requests.ShowAnswerAs
    ) -> requests.Json | Answer:
        """The answer to a query as JSON, or its refusal."""
        caller = request.caller if isinstance(request, requests.ShowAnswerAs) else ""
        queries = OperatorCommands(self.app, self.state, self.executor)
        answer = queries.query_as(requests.QueryAs(caller, request.command))
        status, id, body = answer
        if status:  # Any status other than OK, which is 0.
            return answer
        if not id:  # The query has returned None.
            return requests.Json("null")
        return self.show_reply(requests.ShowReply(id, self.app.versions.get(id, 0), body))

    def methods(self, request: requests.ListMethods) -> requests.MethodRows:
        """Return one page of the methods that an operator can call."""
        routes = [route for route in self._routes() if request.actor in ("", route.actor.name)]
        page = routes[request.skip : request.skip + ROWS_MAX]
        return requests.MethodRows([*map(_method_row, page)], len(routes))

    def prepare_correction(
        self, request: requests.PrepareCorrection
    ) -> requests.PreparedCorrection:
        """Return the changes that an operator has typed, with the values that they replace."""
        if not self.app.corrections:
            raise Rejected(FORBIDDEN_BY_THE_APP)
        actor = self.actor_named(request.actor, ())
        key = self._key(actor, request.key)
        instance = self.state.actors[actor.id].get(key)
        if instance is None:
            raise Rejected(f"there is no {actor.name} {request.key}")
        edits = Edits(instance, actor, {}, [], [])
        for assignment in request.assignments:
            edits.assign(assignment)
        for removal in request.removals:
            edits.remove(removal)
        return requests.PreparedCorrection(actor.id, key, edits.in_order(), edits.rows)

    def _key(self, actor: ActorType, text: str) -> bytes:
        """Encode a key as an operator has typed it. A key in quotes is JSON, unless the quotes are
        part of an actor's key."""
        key = key_of(actor, text)
        instances = self.state.actors[actor.id]
        is_quoted_string = actor.key is str and unquoted(text) != text
        if not is_quoted_string or text.encode() not in instances:
            return key
        if key in instances:
            raise Rejected(
                f"{text} may be either of two keys of {actor.name}: write {unquoted(text)} or "
                f"{json.dumps(text)}"
            )
        return text.encode()

    def _routes(self) -> list[Route]:
        """Return the routes that an operator may call, sorted, with the functions last. Migrations
        and internal queries are left out."""
        routes = [*self.app.commands.values(), *self.app.queries.values()]
        return sorted(
            (
                route
                for route in routes
                if route not in self.app.release_routes
                if not (route.method.internal and route.method.kind == "query")
            ),
            key=lambda route: (route.actor.is_keyless, route.actor.name, _short_name(route)),
        )

    def _actors(self) -> dict[str, ActorType]:
        return {
            actor.name: actor for actor in self.app.actor_types.values() if not actor.is_keyless
        }

    def actor_named(self, name: str, functions: Collection[str]) -> ActorType:
        """Return the actor type with this name. Otherwise raise Rejected, and suggest a class or
        one of these functions."""
        actors = self._actors()
        if name not in actors:
            kind = "class or function" if functions else "class"
            raise Rejected(
                f"the app has no {kind} {name}{_suggestion(name, [*actors, *functions])}"
            )
        return actors[name]


def _suggestion(name: str, known: Collection[str]) -> str:
    """Return the end of an error about an unknown name: the closest known name, or a list."""
    if close := difflib.get_close_matches(name, known, 1):
        return f": did you mean {close[0]}?"
    return f"; it has {', '.join(islice(known, ROWS_MAX)) or 'none'}"


def _short_name(route: Route) -> str:
    return route.method.name.rpartition(".")[2]


def key_of(actor: ActorType, text: str) -> bytes:
    """Encode a key that an operator has typed. Raises Rejected."""
    try:
        key = encode_key(actor.key, key_from_text(actor, text))
    except (ValueError, OverflowError) as error:
        kind = "bytes in hexadecimal" if actor.key is bytes else actor.key.__name__
        problem = error if actor.has_text_keys else f"its keys are {kind}"
        raise Rejected(f"{text!r} is not a key of {actor.name}: {problem}") from None
    return key


# Values


def _json(value: object, info: inspect.Type) -> str:
    return msgspec.json.encode(to_state(value, info)).decode()


def _json_in_message(value: object, info: inspect.Type) -> str:
    """Return the JSON of a value in a message. It differs from `_json` only for a member of an enum
    whose values are tuples: the state shows its name, but `leftfold call` takes its value."""
    if value is not None and tuple_enum_in(info):
        return msgspec.json.encode(to_plain(value, STATE)).decode()
    return _json(value, info)


def _type_text(info: inspect.Type) -> str:
    return text_of(Description().type(info))


def _readings(text: str, info: inspect.Type) -> Iterator[tuple[object, bool]]:
    """Yield what the text may mean, the likeliest reading first, each with whether to convert it
    strictly."""
    if (string := unquoted(text)) != text:
        yield string, True
        yield string, False  # A number has quotes too where it is a key of a JSON object.
        return
    is_string_member = [isinstance(member, inspect.StrType) for member in alternatives(info)]
    if not all(is_string_member):
        with suppress(msgspec.DecodeError):
            yield decode_exactly(text), True
        # Text that begins like a list or an object must be JSON, unless the type allows a string.
        if text.startswith(("[", "{")) and not any(is_string_member):
            decode_exactly(text)  # Its error says where the JSON is malformed.
            return
    yield text, False


def _value_of(text: str, info: inspect.Type, name: str) -> Any:
    """Parse a value of this type. If the type is undeclared, the result is still the JSON that
    shows the value."""
    if undeclared_paths.is_undeclared(info):
        try:
            return undeclared_paths.typed_value(text)
        except (ValueError, RecursionError) as error:
            raise Rejected(f"{name}: {error}") from None
    return first_fitting(_readings(text, info), info, name)


def first_fitting(
    readings: Iterator[tuple[object, bool]],
    info: inspect.Type,
    name: str,
    read: Callable[..., Any] = from_plain,
) -> Any:
    """Return the first reading that has this type. If none has, raise Rejected with the error of
    the first reading.

    `name` is what the errors call the value. `read` converts plain values to the type. It gets each
    reading as a list of one item, so its errors say `$[0]`, which is replaced here.
    """
    hint = places.list_hint_of(info)
    errors: list[str] = []
    try:
        for plain, is_strict in readings:
            try:
                decode = partial(read, cls=hint, strict=is_strict, is_typed=True)
                (value,) = decoding_from(DataOrigin.OPERATOR, decode, [plain])
            except Exception as error:  # noqa: BLE001 (a validator may raise anything)
                errors.append(str(error).replace(" - at `$[0]`", "").replace("`$[0]", f"`{name}"))
                continue
            # The conversion ignores fields that the type lacks, so look for a misspelled one. Any
            # other `read` builds pydantic's classes, which judge their own fields.
            is_built = read is not from_plain
            is_nested = plain.__class__ in NESTING
            if is_nested and (unknown := unknown_field([plain], hint, skips_pydantic=is_built)):
                raise Rejected(
                    f"{name} has no field {unknown.name}{_suggestion(unknown.name, unknown.known)}"
                )
            return value
    except RecursionError:
        errors.append(f"this is {too_deep()}")
    except msgspec.DecodeError as error:
        errors.append(with_digit_limit(str(error)))
    raise Rejected(f"{name} takes {_type_text(info)}: {errors[0]}")


# Calls


def _fields(cls: type) -> dict[str, inspect.Field]:
    info = inspect.type_info(cls)
    assert isinstance(info, inspect.DataclassType)
    return {field.name: field for field in info.fields}


def _reply_type(cls: type | None) -> inspect.Type:
    """Return the type that an operator sees for a reply class. A *boxed* reply only wraps a
    method's plain return value, so it is shown as that value."""
    if cls is None:
        return inspect.NoneType()
    return _fields(cls)["value"].type if is_boxed(cls) else inspect.type_info(cls)


def _prepared(
    route: Route, key: bytes, arguments: list[str], request: requests.PrepareCall
) -> requests.PreparedCall:
    """Address a call, and build its arguments unless that is left to the sender."""
    method = route.method
    key_type: Any = route.actor.key.__name__
    command = EncodedCommand(key_type, key, route.message_id, route.versions.current, b"")
    is_query = method.kind == "query"
    call = requests.PreparedCall(command, method.name, is_query, method.internal, arguments)
    # The sender has offered to build pydantic's models itself, so the arguments stay as text.
    if request.builds_models and pydantic_classes(route.message):
        return call
    return _built(call, route)


def with_arguments(call: requests.PreparedCall, app: App) -> requests.PreparedCall:
    """Build the arguments that a replica has left to the sender, with the sender's copy of the app.
    Raises Rejected."""
    routes = *app.commands.values(), *app.queries.values()
    route = next((route for route in routes if route.method.name == call.method), None)
    if route is None:
        raise Rejected(f"the app here has no {call.method}: use the code that the cluster runs")
    return _built(call, route)


def _built(call: requests.PreparedCall, route: Route) -> requests.PreparedCall:
    """Return the call with its typed arguments parsed, and encoded as the command's body."""
    assert call.command is not None and call.unbuilt_arguments is not None
    body = _body_of(route, _values_of(route, call.unbuilt_arguments))
    command = evolve(call.command, version=route.versions.current, body=body)
    return evolve(call, command=command, unbuilt_arguments=None)


def _values_of(route: Route, arguments: list[str]) -> dict[str, Any]:
    """Read the arguments as typed. An argument without a name fills the next parameter."""
    fields, method = _fields(route.message), route.method
    values: dict[str, Any] = {}
    for argument in arguments:
        named = NAMED.fullmatch(argument)
        if named:
            name, text = named.groups()
        else:
            unfilled = (parameter for parameter in fields if parameter not in values)
            name, text = next(unfilled, ""), argument
        if not name:
            raise Rejected(f"{argument!r} is one argument too many for {_usage(route)}")
        if name not in fields:
            raise Rejected(f"{method.name} has no parameter {name}{_suggestion(name, fields)}")
        if name in values:
            raise Rejected(f"{name} is given twice")
        info = fields[name].type
        values[name] = first_fitting(_readings(text, info), info, name, built_from_plain)
    if missing := [name for name, field in fields.items() if field.required and name not in values]:
        raise Rejected(f"{_usage(route)} needs {', '.join(missing)}")
    return values


def _body_of(route: Route, values: dict[str, Any]) -> bytes:
    """Encode the arguments as a message's body. If the class needs its constructor, build the
    message first, so that its validators run. Raises Rejected."""
    constructor = constructor_of(route.message)
    if constructor is None or not needs_constructors(route.message):
        return encode(values)  # A message is a map of its fields, and those left out have defaults.
    try:
        message = constructor(values)
        check_validated(message)
        return encode_sorted(message)
    except Rejected:
        raise
    except Exception as error:  # noqa: BLE001 (a validator may raise anything)
        raise Rejected(f"{_usage(route)}: {describe_with_limit(error)}") from None


def _parameters(route: Route) -> str:
    return ", ".join(
        f"{name}: {_type_text(field.type)}{_default_text(field)}"
        for name, field in _fields(route.message).items()
    )


def _default_text(field: inspect.Field) -> str:
    if field.required:
        return ""
    if field.default is msgspec.NODEFAULT:
        return " = ..."
    return f" = {_json_in_message(field.default, field.type)}"


def _usage(route: Route) -> str:
    return f"{route.method.name}({_parameters(route)})"


def _method_row(route: Route) -> requests.MethodRow:
    method = route.method
    replies = " | ".join(
        _type_text(_fields(cls)["value"].type) if is_boxed(cls) else cls.__name__
        for cls in route.replies
    )
    if method.kind == "query":
        kind = "query"
    else:
        kind = "internal" if method.internal else "command"
    return requests.MethodRow(
        "" if route.actor.is_keyless else route.actor.name,
        _short_name(route),
        kind,
        f"({_parameters(route)}) -> {replies.replace('NoneType', 'None')}"[:TEXT_MAX],
        (method.function.__doc__ or "").strip().partition("\n")[0][:TEXT_MAX],
    )


# Corrections


def split_place(text: str) -> tuple[list[str], str | None]:
    """Split typed text into the labels of its path, and the text after `=`, or None without `=`.

    `holds["h1"].cents=5` gives `(["holds", '"h1"', "cents"], "5")`. The quotes may be left out, as
    in `holds[h1].cents` or `holds.h1.cents`.
    """
    rest = f".{text}"  # With this dot, the first field looks like any other.
    labels: list[str] = []
    while rest and rest[0] != "=":
        if bare := BARE_LABEL.match(rest):
            label, rest = bare[1] or bare[2], rest[bare.end() :]
        else:
            # The label must be JSON in brackets. It may contain brackets itself, so only the JSON
            # parser can find its end.
            end = 0
            with suppress(ValueError, RecursionError):
                _, end = json.JSONDecoder().raw_decode(rest, 1)
            if rest[0] != "[" or rest[end : end + 1] != "]":
                raise Rejected(f'{text!r} does not begin with a field, such as holds["h1"].cents')
            label, rest = rest[1:end], rest[end + 1 :]
        labels.append(label)
    return labels, rest[1:] if rest else None


def _step_for(label: str, value: object, member: inspect.Type) -> Step:
    """Turn a typed label into a step inside a value of this type: a field's name, or a tuple with
    one encoded key or index. The type UNDECLARED means that the value is undeclared."""
    if member is UNDECLARED:
        try:
            return undeclared_paths.step_for(label, value)
        except (ValueError, TypeError) as error:
            raise NoSuchPlace(f"has no such key: {error}") from None
    if (fields := places.field_types(member)) is not None:
        # The field of a named tuple may be given by its position.
        is_position = label.isdecimal() and isinstance(member, inspect.TupleType)
        if is_position and int(label) < len(fields):
            return [*fields][int(label)]
        return label
    info = member.key_type if isinstance(member, inspect.DictType) else inspect.IntType()
    name = "its key" if isinstance(member, inspect.DictType) else "an index"
    # A label may come from a file's row, so the spelling of `leftfold sql` is tried as well.
    readings = chain(_readings(label, info), cell_readings(unquoted(label), info, is_json=False))
    return (encode([first_fitting(readings, info, name)]),)


def _shown(value: object, info: inspect.Type) -> str | None:
    """Return the text for a value in a preview, or None for an item that does not exist."""
    if value is MISSING:
        return None
    if isinstance(value, Sized) and not isinstance(value, str | bytes) and len(value) > SHOWN_MAX:
        return f"({len(value)} items)"
    return _cut(_json(value, info))


def _cut(text: str) -> str:
    return text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}..."


def _shown_excerpt(excerpt: Excerpt) -> str | None:
    value, info = excerpt.places[-1].value, excerpt.places[-1].type
    if not may_be_in_graph(value):
        return _shown(value, info)
    try:
        return _cut(msgspec.json.encode(excerpt.to_state(SHOWN_MAX)).decode())
    except TooManyValues:
        return f"(more than {SHOWN_MAX} values)"


def change_row(current: Excerpt, value: object) -> requests.ChangeRow:
    """Return the row that shows an operator a place's value before and after a change."""
    after = _shown(value, current.places[-1].type)
    return requests.ChangeRow(places.path_text(current.path), _shown_excerpt(current), after)


def find_place(instance: object, name: str, labels: list[str]) -> tuple[list[Step], list[Place]]:
    """Return the steps that the labels stand for, and the place at each. Raises Rejected."""
    path: list[Step] = []
    locations: list[Place] = []
    value, info = instance, type_info(type(instance))
    for label in labels:
        try:
            member = places.member_for(value, info)
            step = _step_for(label, value, member)
            place = places.step_into(value, member, step)
        except NoSuchPlace as error:
            holder = places.path_text(path) or name
            raise Rejected(f"cannot reach {label}: {holder} {error}") from None
        path.append(step)
        locations.append(place)
        value, info = place.value, place.type
    return path, locations


def _spliced(encoded: bytes, labels: list[Any], value: bytes) -> bytes:
    """Return the encoding of a record or a tuple, with `value` at the location that the labels lead
    to. The other parts stay encoded, as `msgspec.Raw`."""
    if not labels:
        return value
    label, *inner_labels = labels
    kind = dict[str, msgspec.Raw] if isinstance(label, str) else list[msgspec.Raw]
    parts: Any = msgspec.msgpack.decode(encoded, type=kind)
    parts[label] = msgspec.Raw(_spliced(bytes(parts[label]), inner_labels, value))
    return msgspec.msgpack.encode(parts)


@define
class Edits:
    """Collects the changes of one correction."""

    instance: object
    actor: ActorType
    changes: dict[tuple[Step, ...], requests.Change]
    """The changes by the path of the value that each replaces."""
    rows: list[requests.ChangeRow]
    """What the operator is shown: each value before and after."""
    paths: list[list[Step]]
    """The paths that the operator has named, none of which may lie inside another."""

    def assign(self, text: str) -> None:
        """Add a change that is written as PLACE=VALUE."""
        labels, value_text = split_place(text)
        if value_text is None:
            raise Rejected(f"{text!r} has no value: write {text}=VALUE")
        current = self.find(labels)
        info = current.places[-1].type
        value = _value_of(value_text, info, places.path_text(current.path))
        self.put(current, value)
        self.rows.append(
            change_row(
                current, read_shown(value) if undeclared_paths.is_undeclared(info) else value
            )
        )

    def put(self, current: Excerpt, value: object) -> None:
        """Record a new value for the location at the end of an excerpt's path.

        A location inside an immutable value cannot be assigned, so the change replaces that whole
        value. If `price` is a frozen record, `price.cents=5` assigns a new record to `price`.
        """
        path, locations = current.path, current.places
        self._claim(path)
        # Find the innermost location that can be assigned. `depth` steps lead to it.
        writable = (at for at, place in enumerate(locations) if place.is_writable)
        depth = max(writable, default=0) + 1
        assigned = locations[depth - 1]
        assigned_path = tuple(path[:depth])
        if depth < len(path):
            if holds_objects(assigned.value):
                raise Rejected(
                    f"{places.path_text(assigned_path)} cannot change, and holds shared or undeclared objects: use a command"
                )
            # An earlier change may have set another part of the same immutable value.
            earlier = self.changes[assigned_path].value if assigned_path in self.changes else None
            # Values are encoded as lists of one item. The 0 steps into the outer value's list, and
            # `[1:]` strips the one-byte header from the new value's list.
            inside = [0, *(place.label for place in locations[depth:])]
            encoded = _spliced(earlier or encode([assigned.value]), inside, encode([value])[1:])
        else:
            encoded = encode([value])
        try:
            assigned.decode(encoded)  # This only checks that the replicas will accept the value.
        except Exception as error:  # noqa: BLE001 (a validator may raise anything)
            raise Rejected(
                f"{places.path_text(assigned_path)}: {describe_with_limit(error)}"
            ) from None
        if depth == len(path):
            replaced = current
        else:
            replaced = Excerpt(current.graph_codec, [*assigned_path], locations[:depth])
        self.changes[assigned_path] = requests.Change([*assigned_path], replaced.digest(), encoded)

    def remove(self, text: str) -> None:
        """Add the removal of an item of a dict or a list. Nothing else can be removed."""
        labels, value_text = split_place(text)
        current = self.find(labels)
        path, place = current.path, current.places[-1]
        is_field = (
            is_record(place.holder.__class__) or type(place.label) is undeclared_paths.Attribute
        )
        if value_text is not None or is_field or not place.is_writable:
            raise Rejected(f"{text} is not an item of a dict or a list, so it cannot be removed")
        if place.value is MISSING:
            raise Rejected(f"{places.path_text(path)} does not exist")
        self._claim(path)
        self.rows.append(change_row(current, MISSING))
        self.changes[tuple(path)] = requests.Change(path, current.digest(), None)

    def in_order(self) -> list[requests.Change]:
        """Return the changes in the order in which to apply them. Removals come last, the innermost
        and those with the highest index first, since each shifts the items after it."""
        removal_order = partial(_removal_order, self.instance)
        changes = self.changes.values()
        # `put` may have widened a change to a whole immutable value, which now encloses another.
        for path in self.changes:
            for length in range(len(path)):
                outer = path[:length]
                if outer in self.changes:
                    raise Rejected(
                        f"{places.path_text(outer)} is replaced as a whole: set it in two steps"
                    )
        assignments = [change for change in changes if change.value is not None]
        removals = sorted((change for change in changes if change.value is None), key=removal_order)
        return [*assignments, *reversed(removals)]

    def _claim(self, path: list[Step]) -> None:
        """Record a path, and refuse it if it overlaps an earlier one."""
        for earlier in self.paths:
            if earlier[: len(path)] == path[: len(earlier)]:  # One is a prefix of the other.
                text = places.path_text(path)
                raise Rejected(
                    f"{places.path_text(earlier)} and {text} overlap: change one of them"
                )
        self.paths.append(path)

    def find(self, labels: list[str]) -> Excerpt:
        """Follow the labels to the value that is there now. Raises Rejected."""
        return Excerpt(self.actor.graph_codec, *find_place(self.instance, self.actor.name, labels))


def _removal_order(instance: object, change: requests.Change) -> tuple[int, int]:
    """Return the sort key of a removal: its depth, and its index if it has one."""
    label = places.follow(instance, change.path)[-1].label
    return len(change.path), label if type(label) is int else 0
