"""Turns the list of public names (runtime/public/names.py) into the API page, and into the stub that
type checkers read for `leftfold`. reference.py writes both.

Signatures come from the source, where annotations read as they were written on any Python.

The page is a list of *blocks*, pieces of Markdown that are joined by blank lines. `api_page` walks
the sections, `_name_blocks` describes one name, and `_member_blocks` the members of a class.
Docstrings and signatures are read from syntax trees: `_definitions` finds the nodes of a function
or class, `_members` the members of a class's node, and `_signature` formats a function.
"""

import ast
import copy
import inspect
import itertools
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from typing import Any

import attrs

from leftfold.names import (
    INTERNAL_MEMBERS,
    RECORDS,
    SECTIONS,
    SOURCE_MODULES,
    UNLISTED_ARGUMENTS,
    names_of,
)

from ..runtime.client import BlockingClient, Client, ClientError

VARIABLE_MODULES = (
    "leftfold.actors.versions",
    "leftfold.runtime.protocol.client_frames",
    "leftfold.runtime.streams.skip",
)
"""The modules that define the public type aliases and constants."""
ERROR_MODULES = ("leftfold.actors.protocol.client_errors", "leftfold.runtime.client.errors")
"""The modules that define the exceptions whose `__module__` says `leftfold`."""
API_INTRODUCTION = """\
This page lists every [public name](compatibility.md#what-is-public). Most apps begin with the
[essentials](#essentials) and a [client](#clients). Import a name from `leftfold`, unless its section
gives another module.

The examples omit imports. They use an open `BlockingClient` named `client`, and this app:

    @event
    class Deposited:
        cents: int

    @effect
    class SendMail(Effect[str]):
        to: str

    class Account(Actor[str]):
        cents: int = 0

        @command
        def deposit(self, cents: int) -> int:
            self.cents += cents
            self.context.emit(Deposited(cents))
            return self.cents

        @query
        def balance(self) -> int:
            return self.cents

    app = App(actors=[Account])"""
EXAMPLE = re.compile(r"```python\n[^`]*```\n|(?<=\n\n)(    .*\n(?:\n*    .*\n)*)")
"""An example in a docstring, either fenced or indented."""
CLIENT_NAMES = {"BlockingClient", "Client"}
CLIENT_INTRODUCTION = """\
## Options and methods of clients

These apply to both clients, except where noted. Pass the options to `connect`. The examples are
for asyncio. A `BlockingClient` needs no `await`, and its `ask_many` returns a list."""
ERROR_INTRODUCTION = """\
### ClientError

{}

The table lists the subclasses of `ClientError`. Always check `applied` and `may_retry` on the
exception that you catch, because a subclass can override them."""
SHOWN_WITH_ARGUMENTS = {"Guest", "Hours", "Index", "Limits", "Retry", "SqlLimits", "Webhook"}
"""The classes that users construct, but whose `__init__` attrs writes."""
SECTION_NOTES = {
    "Exceptions of clients": "If a handler raises [`Rejected`](#rejected), so does the client.",
    "Message classes": "These are for apps with [message classes](message-classes.md).",
}
Function = ast.FunctionDef | ast.AsyncFunctionDef


def api_page() -> str:
    """Every public name, with the methods of the classes."""
    blocks = ["# Python API", API_INTRODUCTION]
    for module, sections in SECTIONS.items():
        for heading, names in sections.items():
            blocks += [f"## {heading}", SECTION_NOTES.get(heading, "")]
            if module != "leftfold":
                blocks.append(f"Import these from `{module}`.")
            blocks += _section_blocks(module, names.split())
    return EXAMPLE.sub(_fenced, "\n\n".join(filter(None, blocks)) + "\n")


def stub() -> str:
    """Return the text of the stub for `leftfold`.

    Unlike the package, the stub has no `__getattr__`, which would let any misspelled name pass.
    """
    lines = ["# Generated from names.py by `make docs`.", ""]
    names = sorted(names_of("leftfold"))
    for name in names:
        source = next(module for module in SOURCE_MODULES if hasattr(import_module(module), name))
        lines.append(f"from {source} import {name} as {name}")
    return "\n".join([*lines, "", "__version__: str", ""])


def public_members(cls: type) -> list[str]:
    """The members that the page lists for this class."""
    return [name for name in _member_blocks(cls) if name != "__init__"]


def _section_blocks(module: str, names: list[str]) -> Iterator[str]:
    """Yield the blocks for one section of the page, which lists these names of a module."""
    values = {name: getattr(import_module(module), name) for name in names}
    if "ClientError" in values:
        yield from _client_error_blocks(values)
        return
    is_root = module == "leftfold"
    prefix = "" if is_root or module == "leftfold.testing" else f"{module.rpartition('.')[2]}."
    for name, value in values.items():
        # What `leftfold` itself exports is described only there.
        if is_root or value not in _root_values():
            yield f"### {prefix}{name}"
            yield from _name_blocks(name, value)
    if "Client" in values:
        yield from _client_member_blocks()


def _root_values() -> list[Any]:
    """Return the public objects of the top-level package `leftfold`."""
    return [getattr(import_module("leftfold"), name) for name in names_of("leftfold")]


def _fenced(example: re.Match[str]) -> str:
    """Return a match of EXAMPLE as a fenced code block."""
    indented = example[1]
    if not indented:  # The example is fenced already.
        return example[0]
    return f"```python\n{textwrap.dedent(indented)}```\n"


def _name_blocks(name: str, value: Any) -> list[str]:
    if inspect.isclass(value) and value.__module__.startswith("leftfold"):
        return [*_class_blocks(value)]
    if inspect.isfunction(value):
        definitions = _definitions(value)
        return [f"`{_signature(definitions)}`", _docstring(definitions[-1])]
    return _variable_blocks(name)


def _variable_blocks(name: str) -> list[str]:
    """The definition of a type alias or a constant, and the docstring below it."""
    for module in VARIABLE_MODULES:
        body = _statements(module)
        for node, following in itertools.pairwise(body):
            if isinstance(node, ast.AnnAssign) and ast.unparse(node.target) == name:
                docstring = ast.get_docstring(ast.Module([following], []))
                assert docstring, f"{name} has no docstring"
                return [f"`{ast.unparse(node)}`", docstring]
    raise AssertionError(f"add the module of {name} to VARIABLE_MODULES")


def _class_blocks(cls: type) -> Iterator[str]:
    # The two clients share one listing of their members, from `_client_member_blocks`.
    members = {} if cls.__name__ in CLIENT_NAMES else _member_blocks(cls)
    if cls.__name__ in SHOWN_WITH_ARGUMENTS:
        yield _constructor(cls)
    yield _class_docstring(cls)
    if issubclass(cls, BaseException):
        yield f"A subclass of {_bases(cls)}."
    yield from members.values()


def _class_docstring(cls: type) -> str:
    return inspect.cleandoc(vars(cls).get("__doc__") or "")


def _bases(cls: type) -> str:
    return " and ".join(f"`{base.__name__}`" for base in cls.__bases__)


def _constructor(cls: type) -> str:
    """Return a class's constructor as it is called. Parameters and defaults come from the class
    itself, and the annotations from its fields in the source."""
    signature = inspect.signature(cls)
    fields = _members(_definitions(cls)[-1])
    texts: list[str] = []
    for parameter in signature.parameters.values():
        has_star = any(text[0] == "*" for text in texts)
        if parameter.kind is parameter.KEYWORD_ONLY and not has_star:
            texts.append("*")
        text = parameter.name
        if parameter.name in fields:
            text, _ = fields[parameter.name]
        if parameter.kind is parameter.VAR_POSITIONAL:
            text = str(parameter)
        elif parameter.default is attrs.NOTHING:  # A factory makes the default.
            text += " = ..."
        elif parameter.default is not parameter.empty:
            text += f" = {parameter.default!r}"
        texts.append(text)
    return f"`{cls.__name__}({', '.join(texts)})`"


def _client_member_blocks() -> Iterator[str]:
    """Yield one listing of the members of both clients. If only one client has a member, a note
    follows the member's signature, which is the first line of its block."""
    yield CLIENT_INTRODUCTION
    for_asyncio, blocking = _member_blocks(Client), _member_blocks(BlockingClient)
    for name, block in (blocking | for_asyncio).items():
        if name not in blocking:
            yield block.replace("\n", " (asyncio only)\n", 1)
        elif name not in for_asyncio:
            yield block.replace("\n", " (blocking only)\n", 1)
        else:
            yield block


def _client_error_blocks(errors: dict[str, Any]) -> Iterator[str]:
    """`ClientError`, a table of its subclasses, and their attributes."""
    yield ERROR_INTRODUCTION.format("\n\n".join(_class_blocks(ClientError)))
    subclasses = {name: cls for name, cls in sorted(errors.items()) if cls is not ClientError}
    rows = ["| Exception | Base | Meaning | `applied` | `may_retry` |", "|---|---|---|---|---|"]
    for name, cls in subclasses.items():
        meaning = " ".join(_class_docstring(cls).split())
        rows.append(
            f"| `{name}` | {_bases(cls)} | {meaning} | `{cls.applied}` | `{cls.may_retry}` |"
        )
    yield "\n".join(rows)
    for name, cls in subclasses.items():
        for block in _member_blocks(cls).values():
            # Put the class's name before the attribute's, since no heading gives it here.
            yield block.replace("**`", f"**`{name}.", 1)


def _member_blocks(cls: type) -> dict[str, str]:
    """The description of each public member, by name."""
    # The signature and the docstring of each member, public or not.
    members: dict[str, tuple[str, str]] = {}
    # Go from the bases to the class, so that an override replaces what it overrides.
    for base in (*reversed(cls.__mro__), *_own_metaclass(cls)):
        is_listed_elsewhere = base is not cls and base in _root_values()
        is_in_c = "._" in base.__module__
        if base.__module__.startswith("leftfold") and not is_in_c and not is_listed_elsewhere:
            for definition in _definitions(base):
                members |= _members(definition)
    if cls.__name__ in CLIENT_NAMES:  # A client's fields are its options, so show their defaults.
        for option in attrs.fields(cls):
            if option.kw_only and option.name in members:
                signature, docstring = members[option.name]
                members[option.name] = f"{signature} = {option.default!r}", docstring
    hidden = INTERNAL_MEMBERS.get(cls.__name__, "").split()
    is_record = cls.__name__ in RECORDS.split()
    return {
        name: f"**`{signature.replace('__init__', cls.__name__)}`**\n\n{docstring}".strip()
        for name, (signature, docstring) in members.items()
        # A member is listed if it is documented, or is a field of a plain record.
        if (docstring or is_record)
        and (name == "__init__" or name[0] != "_")
        and name not in hidden
    }


def _own_metaclass(cls: type) -> list[type]:
    """Return the class's metaclass in a list, unless it is inherited. Users call its methods on the
    class, as in `Account.count()`."""
    return [] if type(cls) in map(type, cls.__bases__) else [type(cls)]


def _members(node: ast.AST) -> dict[str, tuple[str, str]]:
    """The signature and the docstring of each attribute and method of a class, by name."""
    members: dict[str, tuple[str, str]] = {}
    # An attribute's docstring is the statement that follows it. The `pass` follows the last one.
    statements: list[ast.stmt] = [*getattr(node, "body", ()), ast.Pass()]
    for field, following in itertools.pairwise(statements):
        if isinstance(field, ast.AnnAssign):
            name, annotation = ast.unparse(field.target), ast.unparse(field.annotation).strip("'")
            docstring = ast.get_docstring(ast.Module([following], [])) or ""
            members[name] = f"{name}: {annotation}", docstring
    methods = [*_methods(node)]
    for method in methods:
        # An overloaded method has several definitions. The last, its implementation, wins.
        definitions = [other for other in methods if other.name == method.name]
        members[method.name] = _signature(definitions, is_method=True), _docstring(method)
        if method.name == "__init__":
            members |= _instance_attributes(method)
    return members


def _instance_attributes(init: Function) -> dict[str, tuple[str, str]]:
    """The attributes that `__init__` annotates and documents."""
    return {
        name.removeprefix("self."): (signature.removeprefix("self."), docstring)
        for name, (signature, docstring) in _members(init).items()
    }


def _methods(node: ast.AST) -> Iterator[Function]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, Function):
            yield child
        elif isinstance(child, ast.If):  # Methods in C are declared under TYPE_CHECKING.
            yield from _methods(child)


@cache
def _statements(module: str) -> list[ast.stmt]:
    return ast.parse(inspect.getsource(import_module(module))).body


def _definitions(value: Any) -> list[Any]:
    """The overloads of a function and then its implementation, or the statement of a class."""
    modules = ERROR_MODULES if value.__module__ == "leftfold" else [value.__module__]
    statements = [node for module in modules for node in _statements(module)]
    return [node for node in statements if getattr(node, "name", None) == value.__name__]


def _signature(definitions: list[Function], *, is_method: bool = False) -> str:
    """Format a function's signature, given its overloads, if any, and then its implementation.

    The signature is that of the implementation. Where that says only `Any`, the first overload
    gives the type. Parameters that users do not pass are left out.
    """
    first_overload, function = definitions[0], definitions[-1]
    decorators = {*map(ast.unparse, function.decorator_list)}
    returns = _type_text(function.returns, first_overload.returns)
    if "property" in decorators:
        return f"{function.name}: {returns}"
    overload_types = {node.arg: node.annotation for node in _arguments(first_overload.args)}
    arguments = copy.deepcopy(function.args)  # The syntax tree is cached, and must not change.
    if is_method and "staticmethod" not in decorators:
        del (arguments.posonlyargs or arguments.args)[0]  # This is `self` or `cls`.
    if _is_decorator_with_options(definitions):
        del arguments.posonlyargs[0], arguments.defaults[0]
    for index, argument in reversed([*enumerate(arguments.kwonlyargs)]):
        if argument.arg in UNLISTED_ARGUMENTS:
            del arguments.kwonlyargs[index], arguments.kw_defaults[index]
    for argument in _arguments(arguments):
        type_text = _type_text(argument.annotation, overload_types.get(argument.arg))
        argument.annotation = ast.Name(type_text)  # `unparse` prints a name's text as it is.
    prefix = "await " if isinstance(function, ast.AsyncFunctionDef) else ""
    suffix = "" if returns in ("None", "Any") else f" -> {returns}"
    return f"{prefix}{function.name}({ast.unparse(arguments).replace('=', ' = ')}){suffix}"


def _is_decorator_with_options(definitions: list[Function]) -> bool:
    """Return whether these overloads define a decorator that works with and without parentheses.
    Nobody passes such a decorator's first parameter."""
    arguments = definitions[-1].args
    takes_only_options = len(arguments.posonlyargs) == 1 and not arguments.args
    return len(definitions) > 1 and takes_only_options and bool(arguments.defaults)


def _arguments(arguments: ast.arguments) -> list[ast.arg]:
    return [node for node in ast.walk(arguments) if isinstance(node, ast.arg)]


def _type_text(*annotations: ast.expr | None) -> str:
    """Return the text of the first annotation that says more than `Any`."""
    texts = (ast.unparse(each).strip("'") for each in annotations if each is not None)
    return next((text for text in texts if text != "Any"), "Any")


def _docstring(function: Function) -> str:
    return ast.get_docstring(function) or ""
