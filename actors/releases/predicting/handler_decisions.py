"""Finds the *decisions* that handlers make about access: where they raise `Forbidden`, make a
guarded call, or name an event's receivers in `to=`.

A release that removes `if caller != self.owner: raise Forbidden` widens access, although no
`allow=` has changed. So each decision gets a digest, and access_changes.py compares the digests of
two builds.

The search follows a handler into the app's functions and methods that it calls, including its
decorators. A *trail* is one chain of calls from the handler to a decision. The digest covers the
statements along the trail on which the decision depends (code_slices.py), and all that those use
(guard_digests.py), so an edit elsewhere in the handler does not change it.

`DecisionReader.decisions_of` works in two phases:

1. `_trails_of` finds the trails. It looks at each node of a function's syntax tree, a *site*. A
   site may be a decision itself, or a call, whose callees' trails it extends by one step.
2. `_digested` goes along a trail from the decision outward, and takes an *excerpt* of each
   function: the statements on which its site depends. The excerpts make up the digest.
"""

import ast
import inspect
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from types import FunctionType
from typing import Any, NamedTuple, cast

import msgspec

from ... import _native
from ...access.function_source import Definition, definition_of
from ...access.private_events import UsualAudience
from ...app import App
from ...checks.reading.resolver import Resolver
from ...plain.mentions import OWN, is_library
from ...protocol.client_errors import Forbidden
from ...schema.routes import Route
from .code_slices import Slicer, variables_in
from .guard_digests import UNKNOWN, Excerpt, digest_of_excerpts, own_packages, scope_of

TRAILS_MAX = 1_000
"""The most trails from one function. With more, the handler counts as code that cannot be
followed."""
NESTED_GUARD = "the guard of "
"""The beginning of the `check` of a decision that is the call of a query with a guard."""
BUILTIN_METHODS = frozenset(name for cls in (list, set, dict, deque, str) for name in dir(cls))


class Decision(msgspec.Struct, frozen=True, omit_defaults=True, kw_only=True):
    """Either a check that can refuse the caller, or the sending of an event."""

    # The text of the check, or the name of the event's class. A decision has one of the two.
    check: str = ""
    emits: str = ""
    to: str = ""
    """The expression in `to=`; empty for the event's usual audience."""
    through: str = ""
    """The function that the handler calls to make this decision, or "" if the handler makes it
    itself."""
    code: str = ""
    """The decision's digest; empty for an event that the handler never sends with `to=`."""


UNREADABLE = Decision(check="code that leftfold cannot follow", code=UNKNOWN)


class _Code:
    """A function of the app, as the actors of `cls` run it."""

    def __init__(
        self, function: FunctionType, cls: type, definition: Definition, packages: set[str]
    ) -> None:
        self.function, self.cls, self.slicer = function, cls, Slicer(definition)
        self.scope = scope_of(function, packages)
        """What the function's names refer to, including the names that it imports."""
        self.value_of = Resolver(function, definition, known=self.scope).value_of


class _Trail(NamedTuple):
    """A chain of calls from a function to one decision."""

    decision: Decision
    inputs: list[ast.AST]
    """The parts of the deciding expression that matter."""
    steps: tuple[tuple[_Code, Any], ...]
    """The deciding expression, and then each call that leads to it, from the innermost outward."""


class _TooManyTrails(Exception):
    pass


class DecisionReader:
    """A reader of the decisions in one App's handlers."""

    def __init__(self, app: App) -> None:
        self._app = app
        self._packages = {name for name in own_packages(app) if name.partition(".")[0] != OWN}
        """The app's packages, without those of leftfold's own actors, whose code is not part of an
        app's releases."""
        self._routes: dict[object, Route] = {
            route.message: route for route in (app.commands | app.queries).values()
        }
        self._trails: dict[tuple[FunctionType, type], list[_Trail]] = {}
        self._classes_with = defaultdict[str, list[type]](list)
        """The app's actors and stored classes, by the names of their methods."""
        for cls in (*(actor.cls for actor in app.actor_types.values()), *app.shapes.classes):
            for name in {name for base in cls.__mro__ if self._is_own(base) for name in vars(base)}:
                self._classes_with[name].append(cls)

    def decisions_of(self, route: Route) -> list[Decision]:
        """Return a handler's decisions, in the order of the source. A handler without a source has
        none."""
        try:
            trails = self._trails_of(route.method.function, route.actor.cls)
            # The guard of a called query counts as a check only in a command ("handler") or a
            # query, and only in an app that is recent enough to apply such guards by default.
            if route.method.kind not in ("query", "handler") or not self._app.guards_by_default:
                trails = [
                    each for each in trails if not each.decision.check.startswith(NESTED_GUARD)
                ]
            return [*dict.fromkeys(self._decisions_at(trails))]
        except Exception:  # noqa: BLE001 (an import in a handler runs the app's code)
            return [UNREADABLE]

    def _decisions_at(self, trails: list[_Trail]) -> Iterator[Decision]:
        send_counts = Counter(trail.decision.emits for trail in trails)
        sent_with_to = {trail.decision.emits for trail in trails if trail.decision.to}
        for trail in trails:
            event = trail.decision.emits
            if not event:
                yield self._digested(trail, with_all_conditions=True)
            elif event in sent_with_to:
                # If the handler sends this event in several places, the conditions around them
                # choose its receivers, so all conditions count.
                yield self._digested(trail, with_all_conditions=send_counts[event] > 1)
            else:
                yield trail.decision

    def _digested(self, trail: _Trail, *, with_all_conditions: bool) -> Decision:
        excerpts: list[Excerpt] = []
        for code, site in trail.steps:
            inputs = _inputs_of(site, excerpts[-1]) if excerpts else trail.inputs
            nodes = code.slicer.slice_of(site, inputs, with_all_conditions=with_all_conditions)
            excerpts.append(Excerpt(code.function, code.cls, nodes))
        digest = digest_of_excerpts(excerpts, self._app, self._packages)
        return msgspec.structs.replace(trail.decision, code=digest)

    def _is_own(self, value: object) -> bool:
        return not is_library(value, self._packages)

    def _trails_of(self, function: object, cls: type) -> list[_Trail]:
        if not isinstance(function, FunctionType) or not self._is_own(function):
            return []
        if (function, cls) not in self._trails:
            # Enter an empty result first, so that a recursive call adds nothing.
            self._trails[function, cls] = []
            if definition := definition_of(function):
                code = _Code(function, cls, definition, self._packages)
                self._trails[function, cls] = [*self._trails_in(code)]
        if len(self._trails[function, cls]) > TRAILS_MAX:
            raise _TooManyTrails
        return self._trails[function, cls]

    def _trails_in(self, code: _Code) -> Iterator[_Trail]:
        for site in code.slicer.nodes:
            if found := _forbidden_at(code, site) or _guarded_call(site) or _emit(code, site):
                yield _Trail(*found, ((code, site),))
            if not isinstance(site, ast.Call):
                continue
            for name in self._guarded_queries(code, site):
                yield _Trail(
                    Decision(check=NESTED_GUARD + name), [ast.Constant(name)], ((code, site),)
                )
            for function, cls in dict.fromkeys(self._callees(code, site.func)):
                for decision, inputs, steps in self._trails_of(function, cls):
                    named = msgspec.structs.replace(decision, through=f"{function.__name__}()")
                    yield _Trail(named, inputs, (*steps, (code, site)))

    def _guarded_queries(self, code: _Code, site: ast.Call) -> Iterator[str]:
        """Yield the names of the queries with a guard that this call may run. A call that passes
        `guarded=` is left to `_guarded_call`."""
        for value, _ in self._values_called(code, site.func):
            message = value.message if isinstance(value, _native.Method) else value
            route = self._routes.get(message) if isinstance(message, type) else None
            if route and route.guard and route.method.kind == "query" and not route.method.internal:
                with_guarded = (node for node in code.slicer.nodes if _keyword(node, "guarded"))
                if not any(site in cast(ast.Call, call).args for call in with_guarded):
                    yield route.method.name

    def _callees(self, code: _Code, called: ast.expr) -> Iterator[tuple[FunctionType, type]]:
        """Yield the functions that a call may run, each with the class of its `self`."""
        for value, cls in self._values_called(code, called):
            match value:
                case FunctionType():
                    yield value, cls
                case staticmethod() | classmethod():
                    yield cast(Any, value).__func__, cls
                case _native.Method(message=message) | (type() as message):
                    # A timer has no route here, since it runs later, and for no caller.
                    if route := self._routes.get(message):
                        yield cast(FunctionType, route.method.function), route.actor.cls
                case _:
                    pass

    def _values_called(self, code: _Code, called: ast.expr) -> list[tuple[object, type]]:
        """Return what the callee's expression may refer to, each with the class of its `self`. If
        its names do not tell, a method is looked up in the classes that its receiver may have."""
        if (value := code.value_of(called)) is not None:
            return [(value, code.cls)]
        if not isinstance(called, ast.Attribute) or called.attr not in self._classes_with:
            return []
        name, receiver = called.attr, ast.unparse(called.value)
        if receiver == "super()":
            return [(vars(base).get(name), code.cls) for base in code.cls.__mro__[1:]]
        classes = self._classes_of_receiver(code, called)
        return [(inspect.getattr_static(cls, name), cls) for cls in classes]

    def _classes_of_receiver(self, code: _Code, called: ast.Attribute) -> list[type]:
        """Return the classes that the receiver of a method call may have: those that the code names
        for it, as in `Account.at(key)`, or else all that have such a method."""
        candidates = self._classes_with[called.attr]
        if ast.unparse(called.value) == "self" and code.cls in candidates:
            return [code.cls]
        sources = code.slicer.with_setters(called, [called.value])
        values = map(code.scope.get, variables_in(sources))
        named = {value for value in values if isinstance(value, type)}
        if classes := [cls for cls in candidates if cls in named]:
            return classes
        # Do not guess for `context.emit` or `items.append`, which are hardly the app's methods.
        is_context = ast.unparse(called.value).endswith("context")
        return [] if is_context or called.attr in BUILTIN_METHODS else candidates


Found = tuple[Decision, list[ast.AST]]
"""A decision without its digest, and its inputs."""


def _forbidden_at(code: _Code, site: ast.AST) -> Found | None:
    """Return the decision at this node, if it creates or raises `Forbidden`."""
    match site:
        case ast.Call(error) | ast.Raise(ast.expr() as error):
            value = code.value_of(error)
        case _:
            return None
    if not issubclass(value if isinstance(value, type) else type(value), Forbidden):
        return None
    conditions = "".join(f"if {each}: " for each in code.slicer.shown_conditions(site))
    return Decision(check=f"{conditions}raise {ast.unparse(error)}"), []


def _guarded_call(site: ast.AST) -> Found | None:
    """Return the decision at this node, if it is a call with `guarded=` that may be true."""
    guarded = _keyword(site, "guarded")
    if not isinstance(site, ast.Call) or not site.args or guarded is None:
        return None
    if isinstance(guarded, ast.Constant) and not guarded.value:
        return None
    *key, message = site.args
    name = _name_of(message)
    # The called method counts only by its name. Otherwise every edit of it would change this
    # digest.
    inputs: list[ast.AST] = [*key, ast.Constant(name), guarded]
    return Decision(check=f"{name}, guarded={ast.unparse(guarded)}"), inputs


def _emit(code: _Code, site: ast.AST) -> Found | None:
    """Return the decision at this node, if it emits an event."""
    match site:
        case ast.Call(ast.Attribute(_, "emit") | ast.Name("emit"), [event]):
            to = _keyword(site, "to")
        case _:
            return None
    if to is None or ast.unparse(to) == "None" or code.value_of(to) is UsualAudience:
        return Decision(emits=_name_of(event)), []
    return Decision(emits=_name_of(event), to=ast.unparse(to)), [to]


def _keyword(site: ast.AST, name: str) -> ast.expr | None:
    keywords = site.keywords if isinstance(site, ast.Call) else []
    return next((each.value for each in keywords if each.arg == name), None)


def _name_of(message: ast.expr) -> str:
    """Return the text of a message's expression, without its arguments."""
    return ast.unparse(message.func if isinstance(message, ast.Call) else message)


def _inputs_of(call: ast.Call, callee: Excerpt) -> list[ast.AST]:
    """Return the parts of a call that may affect the callee's excerpt: the receiver, and the
    arguments except those that the excerpt is known not to use."""
    code = callee.function.__code__
    parameters = [*code.co_varnames[: code.co_argcount]]
    unused = set(parameters) - variables_in(callee.nodes)
    passed = [ast.unparse(argument) for argument in call.args]
    # Line up the parameters with the positional arguments. If that is uncertain, as with `*` or an
    # explicit `self`, no parameters remain, and so no positional argument is skipped.
    if any(text.startswith("*") for text in passed):
        parameters = []
    elif parameters[:1] in (["self"], ["cls"], ["context"]):
        is_passed = any(text.endswith(parameters[0]) for text in passed[:1])
        parameters = [] if is_passed else parameters[1:]
    skipped = {number for number, name in enumerate(parameters) if name in unused}
    return [
        *([call.func.value] if isinstance(call.func, ast.Attribute) else []),
        *(argument for number, argument in enumerate(call.args) if number not in skipped),
        *(keyword for keyword in call.keywords if keyword.arg not in unused),
    ]
