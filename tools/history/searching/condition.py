"""The expression of `leftfold replay --until`: Python over the state after a command.

    Account["alice"].cents < 0
    state(Account, "alice").cents > 100 and index > 1000
    any(account.cents < 0 for account in Account.values())
    isinstance(message, Withdraw) and status == "REJECTED"
    isinstance(message, Account.deposit) and reply > 1000

Names: every actor class of the app, which is a mapping from keys to live actors; every message
class and plain method; the types of their fields (value_names.py); and, for the command just
applied, `index`, `ordinal`, `time_ns`, `actor`, `key`, `message`, `status`, `reply` and `reason`.
Names that do not apply are None. An expression is false wherever it refers to a missing actor or
field; one that can never be evaluated is refused. It may read the state but must not change it.
"""

import ast
import builtins
import difflib
from collections.abc import Iterable, Iterator
from enum import Enum
from types import CodeType
from typing import Any, cast
from uuid import UUID

from attrs import define, field

from ....actors import App
from ....actors.fields.text_keys import Key
from ....actors.invariants import Actors, NoSuchKey
from ....actors.machine_state.state import State
from ....actors.message import message_class
from ....runtime.errors import OperatorError
from .value_names import STANDARD_NAMES, value_classes

COMMAND_NAMES = (
    "index",
    "ordinal",
    "time_ns",
    "actor",
    "key",
    "message",
    "status",
    "reply",
    "reason",
)
BUILTINS = frozenset(vars(builtins))
REPLY_NAMES = frozenset(("status", "reply", "reason"))
MESSAGE_NAMES = frozenset(("actor", "key", "message"))


class ActorsAndMethods(Actors):
    """An actor class in an expression: `Account["alice"]`, and also `Account.deposit`."""

    def __getitem__(self, key: Key) -> Any:
        """Return the actor with this key. A UUID may be given as the text that the other tools
        print."""
        is_uuid = self.actor.key is UUID
        return super().__getitem__(UUID(key) if is_uuid and isinstance(key, str) else key)

    def __getattr__(self, name: str) -> type:
        return message_class(getattr(self.actor.cls, name))


@define
class Condition:
    """A compiled expression, and the outcome of its evaluations."""

    text: str
    uses: frozenset[str]
    """The names that the expression reads."""
    code: CodeType
    scans: bool = False
    """Whether the expression iterates over actors or items, and does not depend on the command.
    Such an expression is slow, and may be checked at intervals (narrowing.py)."""
    evaluated: int = field(default=0, init=False)
    failed: int = field(default=0, init=False)
    first_failure: str = field(default="", init=False)

    @classmethod
    def compile(cls, text: str, app: App, others: Iterable[App] = ()) -> Condition:
        """Compile the text. Raises OperatorError if it is not an expression over the names of the
        app, or of the `others` that replay parts of the log."""
        try:
            tree = ast.parse(text.strip(), "--until", mode="eval")
        except (SyntaxError, ValueError) as error:
            reason = error.msg if isinstance(error, SyntaxError) else str(error)
            raise OperatorError(
                f"--until {text!r} is not a Python expression: {reason}. "
                "Write, for example, 'Account[\"alice\"].cents < 0'."
            ) from None
        # Check the names now, since a misspelt one would only make the expression false. `used` has
        # all names, and `bound` those that the expression binds itself, as in a comprehension.
        used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
        bound = {
            node.id
            for node in ast.walk(tree)
            if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
        } | {node.arg for node in ast.walk(tree) if isinstance(node, ast.arg)}
        known = names_of(app)
        free = used - bound
        wanted = free - BUILTINS - STANDARD_NAMES.keys()
        # The `others` are consulted only while a name is still unknown.
        remaining_apps = iter(others)
        while wanted - known:
            other_app = next(remaining_apps, None)
            if other_app is None:
                break
            known |= names_of(other_app)
        if unknown := wanted - known:
            name = min(unknown)
            close = difflib.get_close_matches(name, [*known, *STANDARD_NAMES], 1)
            remedy = f"did you mean {close[0]}?" if close else f"it has {_listed(known)}."
            raise OperatorError(
                f"--until {text!r} uses {name}, which the app does not have: {remedy}"
            )
        scans = free.isdisjoint(COMMAND_NAMES) and any(map(_iterates, ast.walk(tree)))
        return cls(text, frozenset(used), compile(tree, "--until", "eval"), scans)

    def holds(self, names: dict[str, Any], position: tuple[int, int]) -> bool:
        """Whether the expression is true with these names."""
        self.evaluated += 1
        try:
            return bool(eval(self.code, names))
        # The actor does not exist, or only another build of the app has the class.
        except NoSuchKey, NameError:
            return False
        except Exception as error:  # noqa: BLE001 - whatever an expression raises.
            self.failed += 1
            if not self.first_failure:
                at = f"{position[0]}.{position[1]}"
                self.first_failure = f"{type(error).__name__} at {at}: {error}"
            return False

    def hint(self, app: App) -> str:
        """Suggest a likely reason why the expression never holds: it compares an enum with a
        string. Return a sentence with a leading space, or ""."""
        enums = [cls for cls in value_classes(app).values() if issubclass(cls, Enum)]
        for text in _strings_compared_with_fields(ast.parse(self.text.strip(), mode="eval")):
            for member in (member for cls in enums for member in cls):
                # A member of a StrEnum does equal its value, so that comparison is no mistake.
                if text in (member.name, member.value) and text != cast(object, member):
                    name = type(member).__name__
                    return f" No {name} equals {text!r}: did you mean {name}.{member.name}?"
        return ""


def _strings_compared_with_fields(tree: ast.AST) -> Iterator[str]:
    """Yield the string literals that are compared with an attribute other than `name` or
    `value`."""
    for node in ast.walk(tree):
        if not isinstance(node, ast.Compare):
            continue
        sides = [node.left, *node.comparators]
        attributes = {side.attr for side in sides if isinstance(side, ast.Attribute)}
        if attributes <= {"name", "value"}:
            continue
        for side in sides:
            # A side may list several strings, as in `order.status in ("PAID", "SENT")`.
            for item in getattr(side, "elts", [side]):
                if isinstance(item, ast.Constant) and isinstance(item.value, str):
                    yield item.value


def _iterates(node: ast.AST) -> bool:
    """Whether this part of an expression iterates over a collection."""
    is_view = isinstance(node, ast.Attribute) and node.attr in ("values", "items", "all")
    return is_view or isinstance(node, ast.comprehension)


def names_of(app: App) -> set[str]:
    """Return the names that an expression can use, besides the standard ones."""
    messages = {cls.__name__ for cls in app.messages.values() if cls.__name__.isidentifier()}
    actors = {actor.name for actor in app.actor_types.values() if not actor.is_keyless}
    return messages | actors | {"state", *COMMAND_NAMES, *value_classes(app)}


def namespace(app: App, state: State) -> dict[str, Any]:
    """Return the variables of an expression. Those that depend on the command are None."""
    actors = {actor.name: ActorsAndMethods(actor, state) for actor in app.actor_types.values()}

    def find(actor: Actors | str, key: Key) -> Any:
        """`state(Account, "alice")` is `Account["alice"]`."""
        return (actors[actor] if isinstance(actor, str) else actor)[key]

    messages = {cls.__name__: cls for cls in app.messages.values()}
    types = STANDARD_NAMES | value_classes(app)
    return types | messages | actors | {"state": find} | dict.fromkeys(COMMAND_NAMES)


def _listed(known: set[str]) -> str:
    return ", ".join(sorted(known))
