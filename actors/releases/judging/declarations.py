"""Defines the *problems* that a release can cause in a field, and decides whether the new build has
declared them.

For example, if `Order.note` is gone, each stored note would be lost. That problem is *named* if the
build says `removed=["note"]`, or if an upcaster says `drops=["note"]`. A named problem does not
refuse the build. The constants below complete the sentence that begins with the field's name.
"""

from typing import Any

from attrs import frozen

from ...protocol.assigned_ids import ACTOR
from ...schema.field_compatibility import Schema, names_of
from ...versions import Versions
from .inventory import Harm
from .stored_classes import StoredClass

GONE = "is gone"
LEFT_OUT = "is left out by an upcaster"
UNKNOWN = "is not a field, but an upcaster writes it"
REQUIRED = "is not stored and has no default"
DRAWN = "is not stored, and its default would differ on each replica"
UNLISTED = "which its `Was` no longer lists"
CHANGES = "would change when it is loaded"
IRREVERSIBLE = "would not survive the way back"
BY_POSITION = "since a NamedTuple is stored by position"
LOSSES = (Harm.DROPPED, Harm.REPLACED)

Retyping = tuple[str, str]
"""The old and the new type of a number, such as "int" and "Decimal"."""


@frozen(order=True, cache_hash=True)
class Problem:
    """One change of one field, which harms some of its values."""

    owner: str
    """The class that has the field: the one that is compared, or one inside it."""
    name: str
    """The field; empty if the problem is with a whole message."""
    change: str
    harm: Harm
    is_named: bool = False
    """Whether the build has declared this problem."""
    declaration: str = ""
    """The code that would declare this problem, or "" if nothing can."""
    is_upcast: bool = False
    """Whether an upcaster gets the value."""
    alternative: str = ""
    """Advice on what the author may write instead of converting the value or declaring the
    problem."""
    can_be_kept: bool = False
    """Whether the objects have room for the attribute, although their new class does not name it."""

    @property
    def is_loss(self) -> bool:
        """Whether the field's value disappears, while the rest of the object is read correctly."""
        return self.harm in LOSSES

    @property
    def subject(self) -> str:
        """The full name of the field or the message."""
        return f"{self.owner}.{self.name}" if self.name else self.owner

    def __str__(self) -> str:
        return f"{self.subject} {self.change}"


def removal_of(full_name: str, schema: Schema) -> str:
    """Return the code that declares this class or member as removed, for a build with this
    schema."""
    owner, _, part = full_name.partition(".")
    if part and ACTOR + owner in schema.get("ids", ()):
        return f'class {owner}(Actor[...], removed=["{part}"])'
    return f'App(..., removed=["{full_name}"])'


@frozen
class Declarations:
    """What a build says about the fields of one actor or message class, at any depth."""

    removed: frozenset[str] = frozenset()
    """The full names of all that the App lists as removed."""
    is_upcast: bool = False
    """Whether any upcaster of the class runs. Otherwise `drops` and `reinterprets` are empty."""
    drops: frozenset[str] = frozenset()
    reinterprets: frozenset[str] = frozenset()
    unit_changes: frozenset[Retyping] = frozenset()
    """The changes of a message's types that may be changes of unit (unit_changes.py)."""

    @staticmethod
    def of(removed: frozenset[str], versions: Versions, stored_version: int) -> Declarations:
        """Collect the declarations that apply to objects of this version."""
        steps = versions.steps.items()
        upcasters: list[Any] = [lift for step, (_, lift) in steps if step >= stored_version]
        return Declarations(
            removed,
            bool(upcasters),
            frozenset(name for each in upcasters for name in each.__drops__),
            frozenset(name for each in upcasters for name in each.__reinterprets__),
        )


@frozen
class Consent:
    """The losses and changes of meaning that the upcasters have declared for a field, and so for
    everything inside it."""

    may_drop: bool = False
    may_reinterpret: bool = False


@frozen(eq=False)
class Place:
    """A stored field, with what the new build says about it."""

    root: StoredClass
    """The actor or message class of the old build."""
    old: StoredClass
    """The class that has the field: `root`, or one inside it."""
    new: StoredClass
    name: str
    declared: Declarations
    outer: Consent
    """The consent for the field that holds this one."""
    is_gone: bool = False

    @property
    def consent(self) -> Consent:
        """What the upcasters allow for this field."""
        names = self._full_names
        # A bare name such as "price" covers a nested field only if the root class has no field of
        # that name.
        if self.old is self.root or not self._has_namesake_in_root:
            names.add(self.name)
        is_dropped = bool(names & self.declared.drops)
        is_reinterpreted = bool(names & self.declared.reinterprets)
        # `removed` counts only for a field that is gone. It says nothing about values that live on
        # under another name.
        # For a field that stays, `drops` allows a change of meaning too.
        if self.is_gone:
            is_dropped |= bool(self._full_names & self.declared.removed)
        else:
            is_reinterpreted |= is_dropped
        return Consent(
            self.outer.may_drop or is_dropped, self.outer.may_reinterpret or is_reinterpreted
        )

    def problem(self, change: str, harm: Harm) -> Problem:
        """Make a problem of this field, with whether and how it is declared."""
        is_named = False
        declaration = ""
        if harm in LOSSES:
            is_named = self.consent.may_drop
            declaration = removal_of(f"{self.new.name}.{self.name}", self.new.schema)
            if self.declared.is_upcast:
                declaration = self._upcast_with("drops")
        elif harm is Harm.MISREAD and self.declared.is_upcast:
            is_named = self.consent.may_reinterpret
            declaration = self._upcast_with("reinterprets")
        return Problem(
            self.old.name, self.name, change, harm, is_named, declaration, self.declared.is_upcast
        )

    def _upcast_with(self, option: str) -> str:
        name = self.name if self.old is self.root else f"{self.new.name}.{self.name}"
        return f'@upcast(..., {option}=["{name}"]) in {self.root.name}'

    @property
    def _full_names(self) -> set[str]:
        return {f"{owner.name}.{self.name}" for owner in (self.old, self.new)}

    @property
    def _has_namesake_in_root(self) -> bool:
        return any(self.name in names_of(field) for field in self.root.body["fields"])
