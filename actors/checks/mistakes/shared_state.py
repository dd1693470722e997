"""Refuses handlers that keep state in a class or a global, or that take a field for a constant.

A restart resets such state, and a rollback misses it. That does harm only if the app reads it again, so
a counter for tests or metrics is accepted, and so is a memo of a pure function. What the source does
not show is watched at run time (checks/warnings/hidden_state.py).
"""

import ast
from collections.abc import Iterator
from enum import Enum
from types import FunctionType, ModuleType
from typing import Any

import attrs

from ... import _native
from ...access.function_source import Definition, nodes_in
from ...app_modules.lazy_imports import names_in
from ...app_modules.opaque_objects import globals_of, member_of, members_of
from ...codec.records import field_names
from ..notices.app_warnings import Place
from ..notices.refusals import refuse_new_code
from ..reading.app_code import (
    DOTTED,
    AppCode,
    data_of,
    is_cache,
    source_of,
    syntax_of,
)
from ..reading.readers import is_read, reads_parameter
from ..reading.references import CONTAINERS, UNKNOWN, References, Shared, is_mutable
from ..reading.writes import Write, fills_memo, holders_of, is_unchecked, name_of, writes_in
from .caches import looks_up
from .shared_objects import KEEP_IN_FIELD, hidden_changes

STORING_METHODS = ("append", "appendleft", "insert", "setdefault")


def refuse_shared_state(code: AppCode) -> None:
    """Check each function that a handler may call."""
    constants = {
        name
        for cls in code.classes
        if cls not in code.enums
        for name, value in members_of(cls).items()
        if not name.startswith("__") and is_mutable(value, code)
    }
    suspects = _with_callers({*constants, *_enum_data(code), *_sharing_helpers(code)}, code)
    for function in code.functions:
        if _may_share(function, suspects, code) and (definition := syntax_of(function)):
            _Function(function, definition, code).check()


def _enum_data(code: AppCode) -> Iterator[str]:
    """The attributes of enums' members that a handler could assign or change."""
    for member in (member for enum in code.enums for member in enum):
        data = data_of(member).items()
        yield from (name for name, value in data if name != "value" or is_mutable(value, code))


def _sharing_helpers(code: AppCode) -> Iterator[str]:
    """The names of the functions through which a caller may change a cache, a default or a global,
    and those of the functions' own attributes."""
    yield from (getattr(each, "__name__", "") for each in code.reached if is_cache(each))
    for function in code.functions:
        if function in code.handlers:
            continue
        defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
        named = map(globals_of(function).get, function.__code__.co_names)
        if any(is_mutable(value, code) for value in (*defaults, *named)):
            yield function.__name__
        if function.__name__ == "__init__" and function in code.owners:
            yield from _heirs_with(defaults, code.owners[function], code)
        yield from (name for name in vars(function) if not name.startswith("__"))


def _heirs_with(defaults: tuple[object, ...], owner: type, code: AppCode) -> Iterator[str]:
    """The names by which a constructor is called, if one of its defaults can change."""
    if any(is_mutable(value, code) for value in defaults):
        yield from (cls.__name__ for cls in code.classes if owner in cls.__mro__)


def _with_callers(suspects: set[str], code: AppCode) -> set[str]:
    """Adds the helpers that name a suspect, at any remove, since they may return what it holds."""
    helpers = (each for each in code.functions if each not in code.handlers)
    named = [(each.__name__, {*names_in(each.__code__)}) for each in helpers]
    while callers := {name for name, names in named if names & suspects} - suspects:
        suspects = suspects | callers
    return suspects


def _may_share(function: FunctionType, suspects: set[str], code: AppCode) -> bool:
    """Parsing every function would slow the import, so this rules out most by the names in them."""
    names = {*names_in(function.__code__)}
    if function.__closure__ or names & suspects or names & {"type", "__class__"}:
        return True
    values = [globals_of(function)[name] for name in names & function.__globals__.keys()]
    if any(is_mutable(value, code) for value in values):
        return True
    if "cls" not in function.__code__.co_varnames and not any(_has_data(v, code) for v in values):
        return False
    for outer, name in DOTTED.findall(source_of(function)):
        owner = globals_of(function).get(outer)
        if outer == "cls":
            return True
        if _has_data(owner, code):
            member = member_of(owner, name)
            if not (callable(member) or isinstance(member, classmethod | Enum)):
                return True
    return False


def _has_data(value: Any, code: AppCode) -> bool:
    """Whether it is a class or a module of the app. Most that handlers name are only events."""
    is_namespace = issubclass(type(value), type | ModuleType)
    return is_namespace and code.is_own(value) and "__message_id__" not in vars(value)


class _Function:
    """The checks of one function."""

    def __init__(
        self,
        function: FunctionType,
        definition: Definition,
        code: AppCode,
        arguments: dict[str, Shared] | None = None,
        callers: tuple[FunctionType, ...] = (),
    ) -> None:
        """`arguments` are the shared values that it gets through `callers`, the outermost first."""
        self._function, self._definition, self._code = function, definition, code
        self._references = References(function, definition, code, arguments=arguments)
        self._chain = (*callers, function)

    def check(self) -> None:
        for node in nodes_in(self._definition):
            if isinstance(node, ast.Attribute):
                self._check_is_no_field(node)
            elif isinstance(node, ast.Call):
                self._check_advances_no_iterator(node)
                self._check_callee(node)
        for node, name, remedy in hidden_changes(self._definition, self._references, self._code):
            self._refuse(node, f"changes {name}, which a restart resets", remedy)
        for write in writes_in(self._definition):
            self._check_changes_nothing_shared(write)
            if not self._refuses_shared_field(write):
                self._check_stores_no_shared_part(write)

    def _refuse(self, node: ast.stmt | ast.expr, problem: str, remedy: str) -> None:
        if self._chain[0] in self._code.called and not is_unchecked(node, self._definition):
            at = Place(self._function.__code__.co_filename, node.lineno)
            refuse_new_code(f"{self._function.__qualname__} {problem}", remedy, at=at)

    def _check_is_no_field(self, node: ast.Attribute) -> None:
        owner = self._references.namespace(node.value)
        if isinstance(owner, type) and attrs.has(owner) and node.attr in field_names(owner):
            self._refuse(
                node,
                f"uses {ast.unparse(node)}, but a field has no value on its class",
                f'Use an instance, or the name "{node.attr}" in a lookup. For a constant, write '
                f"`{node.attr}: ClassVar[...]`",
            )

    def _check_advances_no_iterator(self, call: ast.Call) -> None:
        match call:
            case ast.Call(func=ast.Name(id="next"), args=[argument, *_]):
                if (shared := self._references.shared(argument)) and shared.value is not UNKNOWN:
                    problem = f"advances {ast.unparse(argument)}, which a restart resets"
                    self._refuse(call, problem, f"{KEEP_IN_FIELD}, such as the next number")
            case _:
                pass

    def _check_callee(self, call: ast.Call) -> None:
        """Check a function again if this call gives it something shared, or leaves it such a default."""
        if (resolved := self._references.resolved(call)) is None:
            return
        callee, definition, passed = resolved
        if callee in self._chain or is_unchecked(call, self._definition):
            return
        values = ((name, self._references.shared(node)) for name, node in passed.items())
        arguments = {name: shared for name, shared in values if shared}
        if callee not in self._code.handlers:  # A handler gets copies of its defaults.
            for name, default in _defaults_of(callee).items():
                if name not in passed and is_mutable(default, self._code):
                    arguments[name] = Shared(f"the default of {name}", default)
        if arguments:
            _Function(callee, definition, self._code, arguments, self._chain).check_arguments()

    def check_arguments(self) -> None:
        """The part of `check` that depends on the caller. It may have turned a change off with a flag."""
        parameters = {each.arg for each in nodes_in(self._definition) if isinstance(each, ast.arg)}
        flags = parameters - self._references.arguments.keys()
        optional = {node for test in _tests_of(flags, self._definition) for node in ast.walk(test)}
        for write in writes_in(self._definition):
            if write.node not in optional:
                self._check_changes_nothing_shared(write)
                self._refuses_shared_field(write)
        for node in nodes_in(self._definition):
            if isinstance(node, ast.Call) and node not in optional:
                self._check_callee(node)

    def _check_changes_nothing_shared(self, write: Write) -> None:
        variable = self._variable_changed_by(write)
        if variable is None or self._fills_memo(variable):
            return
        arguments = self._references.arguments
        parameters = [name for name in arguments if arguments[name].variable == variable]
        if len(self._chain) > 1 and not parameters:
            return  # The function's own check finds that.
        is_read_here = any(reads_parameter(self._function, name, self._code) for name in parameters)
        if write.uses_result or is_read_here or is_read(variable, self._chain[0], self._code):
            target = ast.unparse(write.target)
            is_named = any(name_of(each) == variable for each in holders_of(write.target))
            changed = target if is_named else f"{variable} through {target}"
            self._refuse(write.node, f"changes {changed}, which a restart resets", KEEP_IN_FIELD)

    def _variable_changed_by(self, write: Write) -> str | None:
        target = write.target
        if write.is_call:
            shared = self._references.shared(target)
            if shared is None:
                return None
            # A method such as `add` may also return a new value, and so may `+=`.
            is_statement = write.is_statement and isinstance(write.node, ast.Call)
            is_statement_on_item = shared.value is UNKNOWN and is_statement
            is_change = is_statement_on_item or isinstance(shared.value, CONTAINERS)
            return shared.variable if is_change else None
        assert isinstance(target, ast.Attribute | ast.Subscript)
        if isinstance(target, ast.Attribute) and (cls := self._references.namespace(target.value)):
            is_field = isinstance(cls, type) and attrs.has(cls) and target.attr in field_names(cls)
            return None if is_field else target.attr  # That has its own refusal.
        holder, references = target.value, self._references
        is_code = references.enum_of(holder) or references.is_function(holder)
        if isinstance(target, ast.Attribute) and is_code:
            return target.attr
        shared = self._references.shared(target.value)
        return shared and shared.variable

    def _fills_memo(self, variable: str) -> bool:
        """Whether this is a helper that stores a computed value there, and also reads it."""
        owner = self._code.owners.get(self._function, object)
        if self._function in self._code.handlers or issubclass(owner, _native.ActorBase):
            return False
        writes = (
            w for w in writes_in(self._definition) if self._variable_changed_by(w) == variable
        )
        is_filled = any(fills_memo(write, self._definition) for write in writes)
        return is_filled and not looks_up(self._function)

    def _refuses_shared_field(self, write: Write) -> bool:
        """As `self.prefs = DEFAULTS`. The field gets its own copy only when the command ends."""
        match write.node:
            case ast.Assign(targets=[ast.Attribute(value=owner, attr=field)], value=value):
                shared = self._references.shared(value)
                is_stored = (
                    shared and shared.value is not UNKNOWN and self._references.is_self(owner)
                )
                cls = self._references.types.class_of(owner)
                if is_stored and cls and _is_changed_in_place(cls, field, self._code):
                    name = ast.unparse(value)
                    problem = (
                        f"stores {name} itself, so a change to `{field}` could reach all actors"
                    )
                    self._refuse(write.node, problem, f"Store `copy.deepcopy({name})`")
                    return True
            case _:
                pass
        return False

    def _check_stores_no_shared_part(self, write: Write) -> None:
        """As `self.rows.append(BLANK)`, if this function goes on to change that row."""
        references = self._references
        path = references.path_from_self(write.target)
        part = references.shared_part(write.values[0]) if write.values else None
        is_stored = isinstance(write.node, ast.Assign) or write.method in STORING_METHODS
        if path is None or part is None or not is_stored:
            return
        (field, steps), (name, inner_steps) = path, part
        for later in writes_in(self._definition):
            other_field, other_steps = references.path_from_self(later.changed) or ("", 0)
            is_inside = other_field == field and other_steps >= steps + write.is_call + inner_steps
            if is_inside and later.node.lineno > write.node.lineno:
                problem = f"changes {name} itself through `{field}`, for all actors"
                self._refuse(later.node, problem, "Store a `copy.deepcopy` of it")


def _defaults_of(function: FunctionType) -> dict[str, object]:
    code = function.__code__
    names, values = code.co_varnames[: code.co_argcount], function.__defaults__ or ()
    positional = zip(reversed(names), reversed(values), strict=False)
    return dict(positional) | (function.__kwdefaults__ or {})


def _tests_of(flags: set[str], definition: Definition) -> Iterator[ast.If]:
    """The `if` statements that test only these variables."""
    for node in nodes_in(definition):
        if isinstance(node, ast.If):
            names = {each.id for each in ast.walk(node.test) if isinstance(each, ast.Name)}
            if names <= flags:
                yield node


def _is_changed_in_place(cls: type, field: str, code: AppCode) -> bool:
    """An attribute of that name counts, unless its object is declared to have an unrelated class."""
    for function, definition in code.functions_naming(field):
        references = References(function, definition, code)
        for write in writes_in(definition):
            is_augmented = isinstance(write.node, ast.AugAssign)
            *holders, outermost = holders_of(write.target if is_augmented else write.changed)
            holders += holders_of(references.origin(outermost))
            for each in holders:
                if isinstance(each, ast.Attribute) and each.attr == field:
                    other = references.types.class_of(each.value) or cls
                    if other in cls.__mro__ or cls in other.__mro__:
                        return True
    return False
