"""Writes the module of a case's app, with only the methods that its history needs."""

from itertools import count
from textwrap import indent

from .cases import CANCEL, CONFIDANT, CREATE, REASON
from .fix_orders import SESSION, fix_definitions
from .routes import (
    ANSWER,
    EFFECTS,
    REFUSED_ONCE,
    ROUTES,
    cancel_type,
    command_type,
    later_type,
    method_name,
    refusal_type,
    reply_type,
)
from .searches import LOOKUP, SEARCH, compound_indexes, has_key_index, result_type, searches
from .undeclared import CHECK_DIARY
from .values import source

HEADER = f"""\
import asyncio
import dataclasses
import datetime
import enum
import itertools
import pathlib
import queue
import random
import typing
import uuid
import zoneinfo
from collections import Counter, OrderedDict, defaultdict, deque
from copy import deepcopy
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from functools import cache, partial
from math import inf, nan
from time import sleep
from typing import Annotated, Any, Literal
from uuid import UUID

import annotated_types
import attrs
import numpy
import pydantic
from pydantic import HttpUrl
from sortedcontainers import SortedDict
from leftfold import Actor, App, Command, Context, Effect, Fields, GaveUp, Rejected, Returned, Table
from leftfold import Index as CompoundIndex, RetryAfter, effect_attempt
from leftfold import Cancelled, Forbidden, PermanentError, Unbounded, effect_cancelled, migration
from leftfold import UsualAudience
from leftfold import actor as actor_class
from leftfold import audience, command, effect, event, handler, index, invariant, message, on_result
from leftfold import on_returned, on_timer, query, returned, runs, state, timer, upcast

FAR = "far%d"
ANY_VALUE = annotated_types.Predicate(lambda value: True)


def room(calls):
    try:
        return room(calls + 1)
    except RecursionError:
        return calls


def use_the_whole_stack():
    if room(3) != 1000:
        raise SystemError("this handler has another stack allowance")


def search(cls, conditions, order, limit):
    find = lambda **options: cls.find(order_by=order or None, **options, **conditions)
    paged, after = [], None
    while page := find(limit=1, after=after):
        paged.append(page[0].key)
        values = [getattr(page[0], name.lstrip("-")) for name in order]
        after = (*values, page[0].key) if order else page[0].key
    if not all(map(cls.exists, paged)):
        raise SystemError("an actor that was found does not exist")
    if not order and [each.key for each in cls.find(order_by="-key", **conditions)] != paged[::-1]:
        raise SystemError("the order by -key is not the reverse")
    return cls.count(**conditions), [found.key for found in find(limit=limit)], paged


def lookups_of(cls, conditions, order, limit):
    find = lambda: cls.find(order_by=order or None, limit=limit, **conditions)
    return [lambda: [found.key for found in find()], lambda: cls.count(**conditions)]


def expect_cancelled(result, attempts):
    if type(result) is not Cancelled or result.attempts != attempts:
        raise SystemError(result)


class Refusal(Rejected):
    pass


@dataclass(frozen=True)
class Glance:
    method: Any
    at: Any = dataclasses.field(compare=False)


@cache
def first_glance(glance):
    return glance.at


def expect_no_earlier_result(method, now):
    if first_glance(Glance(method, now)) != now:
        raise SystemError("a cached result for a stored object has outlasted its command")


def finish(self, written, ending, refusal):
    self.is_sound = ending != "break the invariant"
    if ending == "reject":
        raise refusal({REASON!r}, value=written)
    if ending == "forbid":
        raise Forbidden({REASON!r})
    if ending == "raise":
        raise ValueError(written)
    if ending == "store a wrong value":
        self.ticks = "many"\
"""
ROSTER = f"""\
class Roster:
    @timer
    def {ANSWER}(self) -> None:
        if not self.is_sound:
            raise Rejected({REASON!r})
        self.ticks += 1\
"""
TICK = """\
try:
    context.job  # A final method has to read it, and a timer has none.
except TypeError:
    pass
self.ticks += 1\
"""
ECHOING_READER = "HTTP parameters"
"""It needs queries that return their argument."""
PADDING = "x" * 150_000
"""It makes an answer so large that it travels in parts."""
MERGES = {
    "list": "extend",
    "deque": "extend",
    "defaultdict": "update",
    "set": "update",
    "dict": "update",
    "Table": "update",
}
WRAPPERS = {"deque": "deque(%s)", "Counter": "Counter(%s)", "defaultdict": "defaultdict(None, %s)"}
INDEXES = {"plain": "", "ordered": ", ordered=True", "unique": ", unique=True"}


def app_source(case, version=0, *, rejects_all=False, package=None):
    """With `rejects_all`, a variant of the app in which no command succeeds. With a `package`, the
    app imports its header from there."""
    module = _Module(case.readers, rejects_all)
    actors = case.versions[version]
    outermost = [actor.declared_key for actor in actors]
    outermost += [field.type for actor in actors for field in actor.fields]
    diaries = [actor.diary for actor in actors if actor.diary]
    module.definitions += [CHECK_DIARY] * bool(diaries)
    outermost += diaries
    types = (type_ for outer in outermost for type_ in outer.walk())
    module.definitions += dict.fromkeys(filter(None, (type_.definition() for type_ in types)))
    if any(call.route == "roll_call" for call in case.calls):
        module.definitions.append(ROSTER)
    for number, (actor, former) in enumerate(zip(actors, case.actors, strict=True)):
        calls = [call for call in case.calls if call.actor == number]
        lookups = searches(case, number), compound_indexes(case, number, version)
        lookups += (has_key_index(case, number, version),)
        _Actor(module, actor, former, calls, *lookups).write()
    names = [actor.name for actor in actors]
    if definitions := fix_definitions(actors, case.calls):
        module.definitions += definitions
        names.append(SESSION)
    lists = {"actors": names, "web": module.web}
    options = [
        f"{name}=[{', '.join(items)}]"
        for name, items in (lists | {"imports": module.imports}).items()
        if items
    ]
    if removed := [name for diary in diaries for name in diary.removed]:
        options.append(f"removed={removed}")
    if case.waits_for_timers:
        options.append("wait_for_timers_s=60")
    header = HEADER % version
    if diaries:
        options.append('scratch=[__name__ + ".SQUARES"]')
    if package:
        header = f"from {package} import *"
        options.append(f"packages=[{package!r}]")
    app = f"app = App({', '.join(options)})"
    return "\n\n\n".join([header, *module.definitions, *module.functions, app]) + "\n"


class _Module:
    def __init__(self, readers, rejects_all):
        self.readers, self.rejects_all = readers, rejects_all
        self.definitions, self.functions, self.web, self.imports = [], [], [], []
        self.ids = count(1)
        """Both versions define their classes in the same order, which keeps the ids."""

    def define(self, decorator, name, base, fields):
        lines = [f"    {field}: {annotation}" for field, annotation in fields] or ["    pass"]
        head = f"class {name}({base}):" if base else f"class {name}:"
        self.definitions.append("\n".join([*filter(None, [decorator]), head, *lines]))

    def message(self, name, base, fields):
        self.define(f"@message(id={next(self.ids)})", name, base, fields)


def _annotated(cls):
    return [(name, type_.annotation()) for name, type_ in cls.fields]


def _accepted(field, fields):
    """The same parameters, as a request's are declared."""
    return [
        (
            name,
            f"Annotated[{hint}, Unbounded]"
            if field.is_unbounded and name == field.argument
            else hint,
        )
        for name, hint in fields
    ]


def _guarded(decorator, allow):
    if not allow:
        return decorator
    return (
        f"{decorator[:-1]}, allow={allow})" if "(" in decorator else f"{decorator}(allow={allow})"
    )


def _options(**options):
    given = ", ".join(f"{name}={value!r}" for name, value in options.items() if value)
    return f"({given})" if given else ""


def _function(decorator, name, parameters, returns, body):
    head = f"def {name}({', '.join(parameters)}) -> {returns}:"
    return "\n".join([*filter(None, [decorator]), head, indent(body, "    ")])


class _Actor:
    """Writes one actor type, in its style."""

    def __init__(self, module, actor, former, calls, searches, indexes, has_key_index):
        self.module, self.actor, self.former, self.calls = module, actor, former, calls
        self.searches, self.indexes, self.has_key_index = searches, indexes, has_key_index
        self.members, self.events = [], []

    def write(self):
        actor, module = self.actor, self.module
        id = next(module.ids)
        for number, field in enumerate(actor.fields):
            self._field(field, self.former.fields[number], number)
        self._ticks()
        if actor.is_plain:
            body = f"return [{', '.join(search.source(actor) for search in self.searches)}]"
            self._method("query", SEARCH, body, returns=result_type(actor).annotation())
            lookups = " + ".join(search.source(actor, "lookups_of") for search in self.searches)
            body = f"lookups = {lookups}\nreturn repr(lookups[number % len(lookups)]())"
            self._method("query", LOOKUP, body, [("number", "int")], returns="str")
        if any(ROUTES[call.route].later == "attempt" for call in self.calls):
            body = "context.cancel_effect(effect_key)"
            self._method("command", CANCEL, body, _annotated(cancel_type(actor)))
        if actor.needs_creating:
            lines = [f"self.{field.name} = {_default(field)}" for field in actor.fields]
            lines[:0] = ['raise Rejected("closed")'] * module.rejects_all
            self._member("@command(creates=True)", CREATE, [], "None", "\n".join(lines))
        self.members.append(
            _function("@invariant", "holds", ["self"], "bool", "return self.is_sound")
        )
        if actor.has_audience:
            self._member("@audience", "who_may_see", [], "list[str]", f"return [{CONFIDANT!r}]")
        version = self._upcaster()
        if actor.diary and actor.diary.has("add by an upcaster"):
            self.members.append(actor.diary.upcaster(version))
            version += 1
        if actor.is_plain:
            was = self.former.name * (self.former.name != actor.name)
            options = _options(version=version, was=was, allow="anyone").strip("()")
            names = [tuple(actor.all_fields[at].name for at in fields) for fields in self.indexes]
            names += [("key",)] * self.has_key_index
            if indexes := ", ".join(f"CompoundIndex{fields}" for fields in names):
                options += f"{options and ', '}indexes=[{indexes}]"
            key = actor.declared_key.annotation()
            head = f"class {actor.name}(Actor[{key}]{options and ', '}{options}):"
        else:
            options = f"id={id}, key={actor.key.kind}, emits=[{', '.join(self.events)}]"
            head = (
                f"@actor_class({options}, version={version}, allow='anyone')\nclass {actor.name}:"
            )
        fields = "\n".join(map(self._declaration, actor.all_fields))
        if actor.has_mixin:
            module.definitions.append(f"class FieldsOf{actor.name}:\n" + indent(fields, "    "))
            head, fields = head.replace("(Actor[", f"(FieldsOf{actor.name}, Actor["), ""
        if actor.is_plain and ROSTER in module.definitions:
            head = head.replace("(", "(Roster, ", 1)
        module.definitions.append(
            f"{head}\n" + indent("\n\n".join([fields, *self.members]), "    ")
        )

    def _method(
        self, role, name, body, fields=(), returns="None", was="", is_internal=False, writes=None
    ):
        """Add a command, a query or a timer, with its message class if the style needs one. A
        command has the options of the field that it `writes`."""
        allow, frees = (writes.allow, writes.frees) if writes else ("", False)
        message, is_web = self.actor.message_name(name), role != "timer" and not is_internal
        if role == "command" and self.module.rejects_all:
            body = f'raise Rejected("closed")\n{body}'
        if is_internal:
            self.module.imports.append(message)
        if self.actor.is_plain:
            options = _options(
                web=is_web, internal=is_internal, was=was * (was != name), frees=frees
            )
            parameters = [f"{field}: {annotation}" for field, annotation in fields]
            self._member(_guarded(f"@{role}{options}", allow), name, parameters, returns, body)
            return
        self.module.message(message, "" if role == "timer" else f"Command[{returns}]", fields)
        self.module.web += [message] * is_web
        decorator = {"command": "@handler", "query": "@query", "timer": "@on_timer"}[role]
        body = "".join(f"{field} = sent.{field}\n" for field, _ in fields) + body
        decorator += _options(internal=is_internal, frees=frees)
        self._member(_guarded(decorator, allow), name, [f"sent: {message}"], returns, body)

    def _member(self, decorator, name, parameters, returns, body):
        if not self.actor.is_plain:
            parameters = [*parameters, "context: Context"]
        elif "context" in body:
            body = f"context = self.context\n{body}"
        self.members.append(_function(decorator, name, ["self", *parameters], returns, body))

    def _field(self, field, former, number):
        actor, module = self.actor, self.module
        hint = field.type.annotation()
        fields = [
            (field.argument, f"Annotated[{hint}, ANY_VALUE]" if field.is_constrained else hint)
        ]
        if actor.is_plain:
            was = former.event * (former.event != field.event)
            options = _options(web=True, was=was).strip("()")
        else:
            options = f"id={next(module.ids)}"
            module.web.append(field.event)
            self.events.append(field.event)
        module.define(f"@event({options}, needs_key=False)", field.event, "", fields)
        if not actor.is_plain:
            module.message(reply_type(actor, field).name, "", _annotated(reply_type(actor, field)))
        module.define("", refusal_type(field).name, "Refusal", _annotated(refusal_type(field)))
        calls = [call for call in self.calls if call.field == number]
        used = {call.route for call in calls} | {"put"}
        for name in (name for name in ROUTES if name in used):
            self._route(field, former, name)
        returns, reply = reply_type(actor, field).annotation(), self._reply(field)
        was = f"{former.method}_now"
        self._method("query", f"{field.method}_now", f"return {reply}", (), returns, was)
        if actor.is_plain and number == 0:
            body, was = f"return {PADDING[0]!r} * {len(PADDING)}, {reply}", f"{former.method}_large"
            self._method("query", f"{field.method}_large", body, (), f"tuple[str, {returns}]", was)
        if ECHOING_READER in self.module.readers:
            reply = field.argument if actor.is_plain else f"{returns}({field.argument})"
            was = f"{former.method}_echo"
            fields = _accepted(field, fields)
            self._method("query", f"{field.method}_echo", f"return {reply}", fields, returns, was)
        if field.index:
            self._lookup(field, former)
        if any(call.source == "post" for call in calls):
            self._post(field, former)

    def _reply(self, field):
        value = f"dict(self.{field.name})" if field.type.kind == "Table" else f"self.{field.name}"
        return value if self.actor.is_plain else f"{reply_type(self.actor, field).name}({value})"

    def _write(self, field, route, value, ending="ending"):
        if route == "merge" and field.type.kind in MERGES:
            store = f"self.{field.name}.{MERGES[field.type.kind]}({value})"
        else:
            stored = f"Table({value})" if field.type.kind == "Table" else value
            store = f"self.{field.name} = {stored}"
        # Unlike the actor itself, its method always has a hash.
        store += "\nexpect_no_earlier_result(self.__sizeof__, context.now)"
        if diary := self.actor.diary:
            number = self.actor.fields.index(field)
            store += f"\nself.diary.append({diary.cls}({number}, {value}, self.diary, context.now))"
        to = f", to=[{CONFIDANT!r}]" * (field.is_private and not self.actor.has_audience)
        to = to or ", to=UsualAudience" * bool(field.allow)
        return f"{store}\ncontext.emit({field.event}({value}){to})\nfinish(self, {value}, {ending}, {refusal_type(field).name})"

    def _route(self, field, former, name):
        actor, route = self.actor, ROUTES[name]
        arguments = f"({field.argument}, ending)"
        body = route.body.format(
            write=self._write(field, name, field.argument),
            reply=self._reply(field),
            put=command_type(actor, field, "put").name + arguments,
            later=later_type(actor, field, name).name + arguments,
            tick=actor.message_name("tick") + "()",
            actor=actor.name,
        )
        message = command_type(actor, field, name)
        returns = reply_type(actor, field).annotation() if route.has_reply else "None"
        accepted = _accepted(field, _annotated(message))
        if route.is_function:
            if self.module.rejects_all:
                body = f'raise Rejected("closed")\n{body}'
            was = command_type(self.former, former, name).name
            options = _options(web=True, was=was * (was != message.name), frees=field.frees)
            decorator = _guarded(f"@command{options}", "'anyone'")
            parameters = ["context: Context", *map(": ".join, accepted)]
            self.module.functions.append(
                _function(decorator, message.name, parameters, returns, body)
            )
            if route.later:
                self._effect(field, former, name)
            return
        method, was = method_name(field, name), method_name(former, name)
        self._method("command", method, body, accepted, returns, was, writes=field)
        if route.later in ("timer", "schedule", "job"):
            body = self._write(field, name, field.argument)
            if route.later == "schedule":
                body += "\ncontext.cancel_timer(self.alarm)\nself.alarm = 0\nself.ticks += 1"
            self._method("timer", f"{method}_later", body, _annotated(message), was=f"{was}_later")
        elif route.later == "returned":
            body = 'raise Rejected("not here")'
            self._method("command", f"{method}_later", body, accepted, "None", f"{was}_later", True)
            body = self._write(field, name, f"sent.{field.argument}", "sent.ending")
            self._returned(f"{method}_later", body)
        elif route.later in EFFECTS:
            self._effect(field, former, name)

    def _effect(self, field, former, route):
        actor, module = self.actor, self.module
        cls, result = later_type(actor, field, route), reply_type(actor, field).annotation()
        was = later_type(self.former, former, route).name
        options = {"was": was * (was != cls.name)} if actor.is_plain else {"id": next(module.ids)}
        if len(cls.name) % 2:  # The other effects keep to the paths in C.
            options |= {"group": field.argument, "per_second": 1_000_000}
            options |= {"heartbeat_timeout_s": 1_800}
        # No attempt may time out, however busy the machine is.
        decorator = f"@effect{_options(**options, lease_s=3_600)}"
        module.define(decorator, cls.name, f"Effect[{result}]", _annotated(cls))
        value, worker, attempts = (
            f"sent.{field.argument}",
            ROUTES[route].worker,
            ROUTES[route].attempts,
        )
        if attempts is None:
            body = self._write(
                field, route, "got" if actor.is_plain else "got.value", "sent.ending"
            )
        else:
            body = f"expect_cancelled(got, {attempts})\n"
            body += self._write(field, route, value, "sent.ending")
        parameters = [f"sent: {cls.name}", f"got: {result} | GaveUp"]
        if ROUTES[route].later != "given up":
            method = f"{method_name(field, route)}_result"
            self._member("@on_result", method, parameters, "None", body)
        if worker:
            body = worker.format(result=value if actor.is_plain else f"{result}({value})")
            if route == "effect" and "group" in options:
                body = REFUSED_ONCE % ("class", "group", "url")[len(cls.name) % 3] + body
            parameters = [f"sent: {cls.name}", "key: str"]
            function = _function("", f"run_{cls.name}", parameters, result, body)
            head = ", interrupt=True)\nasync " if "await" in worker else ")\n"
            module.functions.append(f"@runs({cls.name}{head}{function}")

    def _returned(self, method, body):
        if self.actor.is_plain:
            decorator, sent = f"@returned({method})", "sent"
        else:
            decorator, sent = "@on_returned", f"sent: {self.actor.message_name(method)}"
        self._member(decorator, f"{method}_back", [sent, "why: Returned"], "None", body)

    def _post(self, field, former):
        """The other cluster runs the same app, and posts with this command."""
        put = command_type(self.actor, field, "put")
        body = f'context.post("near", context.key, {put.name}({field.argument}, ending))'
        was = method_name(former, "post")
        accepted = _accepted(field, _annotated(put))
        self._method("command", method_name(field, "post"), body, accepted, was=was)
        self._returned(field.method, "pass")

    def _lookup(self, field, former):
        is_ordered = field.index == "ordered"
        condition = f"order_by={field.name!r}" if is_ordered else f"{field.name}=self.{field.name}"
        body = f"return [found.key for found in {self.actor.name}.find({condition})]"
        returns, was = f"list[{self.actor.declared_key.annotation()}]", f"{former.method}_found"
        self._method("query", f"{field.method}_found", body, (), returns, was)

    def _ticks(self):
        actor, returns, reply = self.actor, "int", "self.ticks"
        if not actor.is_plain:
            returns = actor.message_name("ticks_reply")
            reply = f"{returns}({reply})"
            self.module.message(returns, "", [("value", "int")])
        self._method("query", "ticks_now", f"return {reply}", returns=returns)
        if any(call.route in ("timer", "job", "roll_call") for call in self.calls):
            self._method("timer", "tick", TICK)
        if any(call.source == "onLeave" for call in self.calls):
            self._method("command", "left", "self.ticks += 1")

    def _migration(self, field, copied):
        value = f"dict(one.{copied.name})" if copied.type.kind == "Table" else f"one.{copied.name}"
        body = f"for one in {self.actor.name}.all():\n    one.{field.name} = [deepcopy({value})]"
        name = f"migrate_{self.actor.name}_{field.name}"
        self.module.functions.append(_function("@migration", name, [], "None", body))

    def _upcaster(self):
        """Add the upcaster that the changes need, if any; return the class's version."""
        actor, former = self.actor, self.former
        lines, types, drops = [], [], []
        for field, number in actor.added:
            if number is None:
                continue
            old = former.fields[number]
            if field.changes and actor.is_plain:
                self._migration(field, actor.fields[number])
                continue
            value = f"stored[{old.name!r}]"
            if any(part.is_open for part in old.type.walk()):  # It gets the objects themselves.
                value = f"deepcopy({'dict' * (old.type.kind == 'Table')}({value}))"
            lines.append(f"stored[{field.name!r}] = [{value}]")
            if number % 2 == 0:
                types.append(f"{old.name!r}: {old.type.annotation()}")
        for field, old in zip(actor.fields, former.fields, strict=True):
            if field.name != old.name:
                lines.append(f"stored[{field.name!r}] = stored.pop({old.name!r})")
                drops.append(old.name)
        if not lines:
            return 0
        options = f"types={{{', '.join(types)}}}, drops={drops}"
        decorator = f"@upcast(from_version=0, {options})\n@staticmethod"
        body = "\n".join(lines)
        body += "\nreturn stored"
        self.members.append(_function(decorator, "lift", ["stored: Fields"], "Fields", body))
        return 1

    def _declaration(self, field):
        annotation, default = field.type.annotation(), _default(field)
        if field.type.kind == "Table":
            annotation = "Table" + annotation.removeprefix("dict")
        if field.is_constrained:
            annotation = f"Annotated[{annotation}, ANY_VALUE]"
        if field.is_unbounded:
            annotation = f"Annotated[{annotation}, Unbounded]"
        if field.index in INDEXES:
            default = f"index({default}{INDEXES[field.index]})"
        elif self.actor.needs_creating and field.method:
            return f"{field.name}: {annotation}"
        return f"{field.name}: {annotation} = {default}"


def _default(field):
    default = source(field.default, dict(_wrappers(field.type, field.default)))
    return f"Table({default})" if field.type.kind == "Table" else default


def _wrappers(type_, value, is_open=False):
    """For the lists and dicts inside a value that stand for other classes. Nothing converts them,
    unless they are declared, and either dicts or a whole field."""
    is_open |= type_.is_open
    for child_type, child in type_.children(value):
        if child_type.kind == "deque" or (is_open and child_type.kind in WRAPPERS):
            yield id(child), WRAPPERS[child_type.kind]
        yield from _wrappers(child_type, child, is_open)
