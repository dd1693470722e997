"""Finds the stored messages that a change of unit may leave behind.

An upcaster that turns `int` cents into `Decimal` euros converts only its actors. A pending timer whose
argument makes the same change would be read without an error, and pay a hundredfold. The types are
the only sign of that, so each such message needs an upcaster of its own, or a declaration.
"""

from attrs import evolve, frozen

from ...app import App
from .declarations import Declarations, Retyping
from .stored_classes import StoredClass, StoredClasses
from .type_changes import TypeChanges


@frozen
class UnitChanges:
    """What the actors' upcasters of one release do to numbers."""

    retypings: frozenset[Retyping] = frozenset()
    reinterpreted: frozenset[str] = frozenset()
    """The names in those upcasters' `reinterprets`. A message class that is named there may keep
    its numbers."""

    @classmethod
    def between(cls, old: StoredClasses, new: StoredClasses, app: App) -> UnitChanges:
        """Find the changes of unit between two builds. `app` is the new build."""
        retypings: set[Retyping] = set()
        reinterpreted: set[str] = set()
        for id, actor in app.actor_types.items():
            was, now = old.find("actors", id), new.find("actors", id)
            if was is None or now is None:
                continue
            declared = Declarations.of(app.removed, actor.versions, was.body["version"])
            if declared.is_upcast:
                retypings |= TypeChanges(was, now, declared).retypings
                reinterpreted |= declared.reinterprets
        return cls(frozenset(retypings), frozenset(reinterpreted))

    def applied_to(self, message: StoredClass, declared: Declarations) -> Declarations:
        """Return the declarations of a message class, with the changes of unit added unless the
        class has an upcaster of its own or is exempt."""
        is_settled = declared.is_upcast or message.name in self.reinterpreted
        return declared if is_settled else evolve(declared, unit_changes=self.retypings)
