"""Names the real cause of the failures that beginners meet, where they are shown.

A handler can catch an exception and put its text into a reply, so those texts are replicated state.
What this file says is not: it goes only into failure reports (failures.py) and the answers to queries.
"""

import re
import sys
from difflib import get_close_matches
from types import NoneType
from typing import Any

from msgspec import inspect

from ..app import App
from ..checks.notices.app_warnings import line_naming, place_of
from ..codec.parser_limits import describe_with_limit
from ..codec.records import field_names
from ..declared.hook_runs import CORRECTION_REMEDY, HANDLER_REMEDY
from ..determinism.advice import CALENDAR_REMEDY, CLOCK
from ..errors import ContextMisuse
from ..fields.constraints import members
from ..protocol.failure import ModuleChanged, RefusedCall, WrongReply, WrongValue
from ..protocol.file_paths import file_name
from ..schema.routes import Route
from ..system_messages.operator_requests import Correct

NO_ATTRIBUTE = re.compile(r"'(?:\w+\.)*(\w+)' object has no attribute '(\w+)'")
UNPROMISED = re.compile(r"returned (\w+), which it does not promise")
DATE_FOR_DATETIME = re.compile(r"find: (\w+) cannot be compared with datetime\.date\(")
ARRAY_REMEDY = (
    "an array that a module holds is read-only in handlers: change a copy, or list a buffer in "
    "App(scratch=[...])"
)
CALENDAR_CALLS = ("now()", "utcnow()", "today()")


def explanation_of(error: BaseException, app: App, route: Route) -> str:
    """Describe an error of this route's handler as `describe_with_limit` does, but name the real
    cause of a common mistake."""
    if type(error) is ModuleChanged:
        return f"ModuleChanged: {error}"
    text = describe_with_limit(error)
    if type(error) is ValueError and "read-only" in text and "numpy" in sys.modules:
        return f"{text}; {ARRAY_REMEDY}"
    if type(error) is AttributeError and (missing := NO_ATTRIBUTE.search(text)):
        class_name, name = missing.groups()
        for actor in app.actor_types.values():
            if actor.cls.__name__ == class_name and not hasattr(actor.cls, name):
                return f"AttributeError: {_no_field(actor.cls, name)}"
    if type(error) is WrongReply and (returned := UNPROMISED.search(text)):
        # Only the message class that leftfold generates for a method has `__returns__`.
        is_generated = "__returns__" in vars(route.message)
        if is_generated and [*route.replies] == [NoneType]:
            return (
                f"WrongReply: returned {returned[1]}, but its return annotation is missing or None: "
                "declare the type of the reply after `->`"
            )
    if route.message is Correct:  # An operator's correction has failed, and needs other advice.
        return text.replace(HANDLER_REMEDY, CORRECTION_REMEDY)
    if type(error) is WrongValue and error.fields:
        file, line = place_of(line_naming(route.method.function, error.fields))
        return f"{text} (at {file_name(file)}:{line})"
    compared = DATE_FOR_DATETIME.search(text) if type(error) is ContextMisuse else None
    if compared and _is_datetime(compared[1], app):
        return (
            f"ContextMisuse: find: {compared[1]} holds a datetime, and a date names no instant: "
            "pass datetime.combine(day, time(), zone)"
        )
    if type(error) is RefusedCall and error.line.startswith(CALENDAR_CALLS):
        return text.replace(CLOCK.remedy, CALENDAR_REMEDY)
    return text


def _is_datetime(field: str, app: App) -> bool:
    """Whether some actor class has a field of this name that may hold a datetime."""
    infos: list[Any] = [inspect.type_info(actor.cls) for actor in app.actor_types.values()]
    for actor_info in infos:
        for declared in actor_info.fields:
            if declared.name != field:
                continue
            if any(type(member.info) is inspect.DateTimeType for member in members(declared.type)):
                return True
    return False


def _no_field(cls: type, name: str) -> str:
    problem = f"{cls.__name__} has no field {name!r}"
    public = [each for each in dir(cls) if not each.startswith("_")]
    if similar := get_close_matches(name, {*field_names(cls), *public}, 1, 0.75):
        return f"{problem}: did you mean {similar[0]!r}?"
    return f"{problem}: declare it in the class body, as in `{name}: int = 0`, and not in a method"
