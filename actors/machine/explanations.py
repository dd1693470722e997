"""Names the real cause of the failures that beginners meet, where they are shown.

A handler can catch an exception and put its text into a reply, so those texts are replicated state.
What this file says is not: it goes only into failure reports (failures.py) and the answers to queries.
"""

import re
from difflib import get_close_matches
from types import NoneType

from ..app import App
from ..codec.records import field_names
from ..determinism.advice import CALENDAR_REMEDY, CLOCK
from ..protocol.failure import RefusedCall, WrongReply, describe_error
from ..schema.routes import Route

NO_ATTRIBUTE = re.compile(r"'(?:\w+\.)*(\w+)' object has no attribute '(\w+)'")
UNPROMISED = re.compile(r"returned (\w+), which it does not promise")
CALENDAR_CALLS = ("now()", "utcnow()", "today()")


def explanation_of(error: BaseException, app: App, route: Route) -> str:
    """As `describe_error`, for an error of this route's handler."""
    text = describe_error(error)
    if type(error) is AttributeError and (missing := NO_ATTRIBUTE.search(text)):
        class_name, name = missing.groups()
        for actor in app.actor_types.values():
            if actor.cls.__name__ == class_name and not hasattr(actor.cls, name):
                return f"AttributeError: {_no_field(actor.cls, name)}"
    if type(error) is WrongReply and (returned := UNPROMISED.search(text)):
        is_plain = "__returns__" in vars(route.message)
        if is_plain and [*route.replies] == [NoneType]:
            return (
                f"WrongReply: returned {returned[1]}, but its return annotation is missing or None: "
                "declare the type of the reply after `->`"
            )
    if type(error) is RefusedCall and error.line.startswith(CALENDAR_CALLS):
        return text.replace(CLOCK.remedy, CALENDAR_REMEDY)
    return text


def _no_field(cls: type, name: str) -> str:
    problem = f"{cls.__name__} has no field {name!r}"
    public = [each for each in dir(cls) if not each.startswith("_")]
    if similar := get_close_matches(name, {*field_names(cls), *public}, 1, 0.75):
        return f"{problem}: did you mean {similar[0]!r}?"
    return f"{problem}: declare it in the class body, as in `{name}: int = 0`, and not in a method"
