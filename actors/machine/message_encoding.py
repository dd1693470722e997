"""The encoders of what a handler sends, emits or returns, for whatever C does not write."""

from collections.abc import Callable

from ..app import App
from ..codec import datetimes
from ..codec.integers import FormOf, encode
from ..codec.subclasses import holds_subclass, may_hold_subclasses, refuse_subclasses
from ..message import is_boxed, is_message
from ..protocol.failure import WrongValue
from ..protocol.rules import Rules
from ..schema.declared_values import without_subclasses
from ..transaction.sent_values import exactness_test, may_be_mistaken, refuse_mistaken


def _passed_classes(app: App) -> set[type]:
    """The messages that a method gets, as opposed to replies and events."""
    return _internal_classes(app) | {route.message for route in app.results.values()}


def _internal_classes(app: App) -> set[type]:
    """The messages that handlers send to each other."""
    return {route.message for route in (app.commands | app.queries | app.timers).values()}


def form_in_handler(app: App) -> FormOf:
    """A datetime keeps its zone while it stays in the cluster. A post is a request to another."""
    posts = (route for route in app.results.values() if route.method.kind == "on_returned")
    forms: dict[type, datetimes.Form] = {
        route.message: datetimes.as_marked_timestamp for route in posts
    }
    forms |= dict.fromkeys(_internal_classes(app), datetimes.exactly)
    return lambda cls: forms.get(cls, datetimes.with_offset)


def has_records(app: App) -> bool:
    """Whether any of its messages holds one."""
    return any("__record_types__" in vars(cls) for cls in app.messages.values())


def encoder_in_handler(app: App, rules: Rules, form_of: FormOf) -> Callable[[object], bytes]:
    """Most messages pass a quick test, which spares them the searches for wrong classes."""
    passed = _passed_classes(app) if rules.values_unchanged else set[type]()
    may_reduce = has_records(app)
    tests: dict[type, Callable[[object], bool]] = {}

    def encode_checked(message: object) -> bytes:
        cls = type(message)
        if (test := tests.get(cls)) and test(message):
            return encode(message, form_of)
        body = _encode_records(passed, form_of, message) if may_reduce else encode(message, form_of)
        if rules.mistaken_values_refused and is_message(cls):
            if not is_boxed(cls):  # A boxed reply was checked when its method returned.
                refuse_mistaken(message, body, WrongValue)
            tests[cls] = test or _quick_test(cls)
        return body

    return encode_checked


def _quick_test(cls: type) -> Callable[[object], bool]:
    has_classes = "__record_types__" in vars(cls) or may_be_mistaken(cls)
    return exactness_test(cls) if has_classes else lambda _: True


def _encode_records(passed: set[type], form_of: FormOf, message: object) -> bytes:
    """For an app whose messages may hold an instance of a subclass. In those that are not `passed`,
    it is written as the declared class."""
    body = encode(message, form_of)
    if type(message) in passed:
        refuse_subclasses(message, WrongValue)
        return body
    if not may_hold_subclasses(type(message)):
        return body
    reduced = without_subclasses(message)
    # Unlike the classes that a process has loaded, the instances are the same on each replica.
    is_reduced = reduced is not message and holds_subclass(message)
    return encode(reduced, form_of) if is_reduced else body
