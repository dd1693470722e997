"""Records the calls that one step makes in the application's code: each line that ran, and the
local values that it left.

The console shows this trace for a *step*: one command, timer or result, which it replays for the
purpose. Frames of leftfold's machinery and of libraries are skipped, but what they call is
recorded.
"""

import linecache
import sys
from collections.abc import Mapping
from contextlib import suppress
from types import FrameType
from typing import Any

from attrs import define, field

from ...actors import Actor, App, Context
from ...actors.simulation.source import is_record
from .values import Row, children, glimpse, is_container, label_of, text_of

FIX_PACKAGE = "leftfold.actors.fix."
"""The package of the FIX sessions, which is not traced. The log keeps its sources, but its calls
would bury the app's."""
CALLS_MAX = 200
LINES_MAX = 20_000
VALUE_MAX = 160


@define(eq=False)
class Call:
    """One call of a function."""

    frame: FrameType
    depth: int
    arguments: dict[str, str]
    last: dict[str, str]
    """The texts of the local variables at the last event, with which the next are compared."""
    actor: tuple[str, str] | tuple[None, None]
    """The type and the key, if the function is a method of an actor."""
    line: int = 0
    """The line that is running, or 0 before the first."""
    hits: dict[int, int] = field(factory=dict[int, int])
    values: dict[int, dict[str, str]] = field(factory=dict[int, dict[str, str]])
    """The variables that each line's last execution changed."""
    result: str = ""
    raised: str = ""
    """The exception that is passing through, from the line `raised_at`. It is cleared when another
    line runs, since the function has then caught it.
    """
    raised_at: int = 0


@define(eq=False)
class Tracer:
    """Traces between `start` and `stop`."""

    app: App
    sources: Mapping[str, str]
    """The modules that the log keeps, by name. Files may have been edited since."""
    calls: list[Call] = field(factory=list[Call], init=False)
    is_truncated: bool = field(default=False, init=False)
    _stack: list[Call] = field(factory=list[Call], init=False)
    _lines: int = field(default=0, init=False)
    _classes: frozenset[type] = field(init=False)
    _modules: frozenset[str] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._classes = frozenset(actor.cls for actor in self.app.actor_types.values())
        routes = (*self.app.commands.values(), *self.app.timers.values())
        owners = (*self._classes, *(route.method.function for route in routes))
        modules = {*self.sources, *(owner.__module__ for owner in owners)}
        self._modules = frozenset(name for name in modules if not name.startswith(FIX_PACKAGE))

    def start(self) -> None:
        """Trace the calls that begin from now on."""
        sys.settrace(self._on_call)

    def stop(self) -> None:
        """Stop tracing."""
        sys.settrace(None)

    def report(self) -> list[Row]:
        """The calls in the order in which they began, each with its source."""
        return [self._describe(call) for call in self.calls]

    def _on_call(self, frame: FrameType, event: str, argument: object) -> Any:
        """Begin to trace a frame if it runs the app's code. Python calls this for each frame."""
        code = frame.f_code
        is_generated = code.co_filename.startswith("<attrs") or code.co_name.startswith("<")
        if is_generated or frame.f_globals.get("__name__") not in self._modules:
            return None
        # A generator may be resuming.
        call = next((known for known in self.calls if known.frame is frame), None)
        if call is None:
            if len(self.calls) >= CALLS_MAX:
                self.is_truncated = True
                return None
            values = self._locals(frame)
            # Names with a dot are an actor's fields (`_locals`), and no arguments.
            arguments = {name: text for name, text in values.items() if "." not in name}
            call = Call(frame, len(self._stack), arguments, values, self._actor_of(frame))
            self.calls.append(call)
        self._stack.append(call)
        return self._on_event

    def _on_event(self, frame: FrameType, event: str, argument: Any) -> Any:
        """Record a line, an exception or a return of the innermost traced call."""
        call = self._stack[-1]
        self._lines += 1
        if self._lines > LINES_MAX:
            self.is_truncated = True
        # Python reports a line before it runs, so what has changed is the previous line's work.
        elif call.line:
            now = self._locals(frame)
            changed = {name: text for name, text in now.items() if call.last.get(name) != text}
            call.values.setdefault(call.line, {}).update(changed)
            call.last = now
        if event == "line":
            call.line, call.raised = frame.f_lineno, ""
            call.hits[call.line] = call.hits.get(call.line, 0) + 1
        elif event == "exception":
            error_class, error, _ = argument
            call.raised, call.raised_at = f"{error_class.__name__}: {error}", frame.f_lineno
        elif event == "return":
            call.result = _text(argument)
            self._stack.pop()
        return self._on_event

    def _actor_of(self, frame: FrameType) -> tuple[str, str] | tuple[None, None]:
        """Return the type and the key of the actor that is the frame's first argument, if it is
        one. An instance of `Actor` knows its key. Any other actor's key is in its context."""
        code, variables = frame.f_code, frame.f_locals
        instance: Any = variables.get(code.co_varnames[0]) if code.co_argcount else None
        types = self.app.actor_types.values()
        name = next((actor.name for actor in types if actor.cls is type(instance)), None)
        contexts = (value for value in variables.values() if isinstance(value, Context))
        holder: Any = instance if issubclass(instance.__class__, Actor) else next(contexts, None)
        if name is None or holder is None:
            return None, None
        # An object that the handler made itself has no key, and nor has a function's context.
        with suppress(Exception):
            return name, label_of(holder.key)
        return None, None

    def _locals(self, frame: FrameType) -> dict[str, str]:
        """The local variables as text; an actor counts as one variable for each field."""
        variables: dict[str, str] = {}
        for name, value in frame.f_locals.items():
            if type(value) in self._classes:
                variables |= {
                    f"{name}.{label}": _text(item) for label, item in children(value, glimpse)
                }
            elif not isinstance(value, Context):
                variables[name] = _text(value)
        return variables

    def _describe(self, call: Call) -> Row:
        code, module = call.frame.f_code, call.frame.f_globals["__name__"]
        stored = self.sources.get(module)
        lines = stored.split("\n") if stored else linecache.getlines(code.co_filename)
        last_line = max(end_line or 0 for _, end_line, _, _ in code.co_positions())
        return {
            "name": code.co_qualname,
            "module": module,
            "actor": call.actor[0],
            "key": call.actor[1],
            "depth": call.depth,
            "arguments": call.arguments,
            "result": None if call.raised else call.result,
            "raised": call.raised,
            "lines": [
                {
                    "number": number,
                    "text": text.rstrip(),
                    "hits": call.hits.get(number, 0),
                    "values": call.values.get(number, {}),
                    "raised": bool(call.raised) and number == call.raised_at,
                }
                for number, text in enumerate(lines[:last_line], 1)
                if number >= code.co_firstlineno
            ],
        }


def _text(value: Any) -> str:
    cls: type = value.__class__
    if is_record(cls):
        fields = ", ".join(f"{name}={text_of(item, 1)}" for name, item in children(value, glimpse))
        text = f"{cls.__name__}({fields})"
    elif is_container(value) or cls.__module__ != "builtins" or cls in (str, bytes):
        text = str(text_of(value))
    else:
        text = repr(value)
    return text if len(text) <= VALUE_MAX else f"{text[:VALUE_MAX]}…"
