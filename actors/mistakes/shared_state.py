"""Refuses handlers that keep state in a class or a global, or that take a field for a constant.

A restart resets such state, and a rollback misses it. That does harm only if the app reads it again, so
a counter for tests or metrics is accepted, and so is a memo of a pure function. What the source does
not show is watched at run time (machine/warnings/hidden_state.py).
"""

import ast
import re
from enum import Enum
from inspect import getattr_static
from types import FunctionType, ModuleType
from typing import Any

import attrs

from .. import _native
from ..access.function_source import Definition
from ..app_modules.lazy_imports import names_in
from ..codec.records import field_names, is_record
from ..fields.refusals import refuse_new_code
from ..notices.app_warnings import Place
from .app_code import AppCode, source_of, syntax_of
from .caches import looks_up
from .references import CONTAINERS, UNKNOWN, References, Write, is_mutable, writes_in

DOTTED = re.compile(r"(\w+)\.(\w+)")
KEEP_IN_FIELD = "Keep it in a field of an actor"


def refuse_shared_state(code: AppCode) -> None:
    """Check each function that a handler may call."""
    constants = {
        name
        for cls in filter(is_record, code.classes)
        for base in filter(code.is_own, cls.__mro__)
        for name, value in vars(base).items()
        if not name.startswith("__") and is_mutable(value, code)
    }
    for function in code.functions:
        if _may_share(function, constants, code) and (definition := syntax_of(function)):
            _Function(function, definition, code).check()


def _may_share(function: FunctionType, constants: set[str], code: AppCode) -> bool:
    """Parsing every function would slow the import, so this rules out most by the names in them."""
    names = {*names_in(function.__code__)}
    if function.__closure__ or names & constants or names & {"type", "__class__"}:
        return True
    values = [function.__globals__[name] for name in names & function.__globals__.keys()]
    if any(is_mutable(value, code) for value in values):
        return True
    if "cls" not in function.__code__.co_varnames and not any(_has_data(v, code) for v in values):
        return False
    for outer, name in DOTTED.findall(source_of(function)):
        owner = function.__globals__.get(outer)
        if outer == "cls":
            return True
        if _has_data(owner, code):
            member = getattr_static(owner, name, None)
            if not (callable(member) or isinstance(member, classmethod | Enum)):
                return True
    return False


def _has_data(value: Any, code: AppCode) -> bool:
    """Whether it is a class or a module of the app. Most that handlers name are only events."""
    is_namespace = issubclass(type(value), type | ModuleType)
    return is_namespace and code.is_own(value) and "__message_id__" not in vars(value)


class _Function:
    """The checks of one function."""

    def __init__(self, function: FunctionType, definition: Definition, code: AppCode) -> None:
        self._function, self._definition, self._code = function, definition, code
        self._references = References(function, definition, code)

    def check(self) -> None:
        for node in ast.walk(self._definition):
            if isinstance(node, ast.Attribute):
                self._check_is_no_field(node)
            elif isinstance(node, ast.Call):
                self._check_advances_no_iterator(node)
        for write in writes_in(self._definition):
            self._check_changes_nothing_shared(write)
            self._check_stores_nothing_shared(write)

    def _refuse(self, node: ast.stmt | ast.expr, problem: str, remedy: str) -> None:
        if self._function in self._code.called and not _is_unchecked(node, self._definition):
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

    def _check_changes_nothing_shared(self, write: Write) -> None:
        variable = self._variable_changed_by(write)
        if variable is None or self._fills_memo(variable):
            return
        if write.uses_result or _is_read(variable, self._code):
            problem = f"changes {ast.unparse(write.target)}, which a restart resets"
            self._refuse(write.node, problem, KEEP_IN_FIELD)

    def _variable_changed_by(self, write: Write) -> str | None:
        target = write.target
        if write.is_call:
            shared = self._references.shared(target)
            if shared is None:
                return None
            # A method such as `add` may also return a new value.
            is_statement_on_item = shared.value is UNKNOWN and write.is_statement
            is_change = is_statement_on_item or isinstance(shared.value, CONTAINERS)
            return shared.variable if is_change else None
        assert isinstance(target, ast.Attribute | ast.Subscript)
        if isinstance(target, ast.Attribute) and (cls := self._references.namespace(target.value)):
            is_field = isinstance(cls, type) and attrs.has(cls) and target.attr in field_names(cls)
            return None if is_field else target.attr  # That has its own refusal.
        shared = self._references.shared(target.value)
        return shared and shared.variable

    def _fills_memo(self, variable: str) -> bool:
        """Whether this is a helper that stores a computed value there, and also reads it."""
        owner = self._code.owners.get(self._function, object)
        if self._function in self._code.handlers or issubclass(owner, _native.ActorBase):
            return False
        values = (
            self._references.origin(value)
            for write in writes_in(self._definition)
            if self._variable_changed_by(write) == variable
            if not isinstance(write.node, ast.AugAssign)
            for value in write.values
        )
        is_filled = any(_is_computed_without(variable, value) for value in values)
        return is_filled and _reads(self._definition, variable) and not looks_up(self._function)

    def _check_stores_nothing_shared(self, write: Write) -> None:
        """As `self.prefs = DEFAULTS`. The field gets its own copy only when the command ends."""
        match write.node:
            case ast.Assign(targets=[ast.Attribute(value=owner, attr=field)], value=value):
                shared = self._references.shared(value)
                is_stored = (
                    shared and shared.value is not UNKNOWN and self._references.is_self(owner)
                )
                if is_stored and _is_changed_in_place(field, self._code):
                    name = ast.unparse(value)
                    problem = (
                        f"stores {name} itself, so a change to `{field}` could reach all actors"
                    )
                    self._refuse(write.node, problem, f"Store `copy.deepcopy({name})`")
            case _:
                pass


def _is_unchecked(node: ast.AST, definition: Definition) -> bool:
    """Whether it is inside `with unchecked():`."""
    blocks = (each for each in ast.walk(definition) if isinstance(each, ast.With))
    return any(
        node in ast.walk(block)
        for block in blocks
        if any(_mentions(item.context_expr, "unchecked") for item in block.items)
    )


def _is_computed_without(variable: str, value: ast.expr) -> bool:
    return not isinstance(value, ast.Constant | ast.Name) and not _mentions(value, variable)


def _mentions(node: ast.AST, name: str) -> list[ast.AST]:
    """The variables and attributes of this name in a syntax tree."""
    return [
        each for each in ast.walk(node) if name == getattr(each, "id", getattr(each, "attr", ""))
    ]


def _is_read(variable: str, code: AppCode) -> bool:
    return any(_reads(definition, variable) for definition in code.definitions_naming(variable))


def _reads(definition: Definition, variable: str) -> bool:
    """Whether a function uses a variable other than to update it."""
    updates = (write for write in writes_in(definition) if not write.uses_result)
    updating = {
        mention
        for write in updates
        if _mentions(write.target, variable)
        for mention in _mentions(write.node, variable)
    }
    return not updating.issuperset(_mentions(definition, variable))


def _is_changed_in_place(field: str, code: AppCode) -> bool:
    for definition in code.definitions_naming(field):
        for write in writes_in(definition):
            is_replacement = isinstance(write.node, ast.Assign | ast.Delete)
            target = write.target
            changed = getattr(target, "value", target) if is_replacement else target
            if _mentions(changed, field):
                return True
    return False
