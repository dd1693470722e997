"""The renames that an App declares for classes which do not import leftfold.

    App(..., renamed={"Order": "Ticket", "Player.gold": "coins"})

A rename is applied when a build reads objects that another build has stored. It is undone when the
build that declares it hands its objects to an older build, or to a build whose class has returned to
the former name, as after `git revert`. Merely deleting the declaration undoes nothing.

A declaration also says that earlier builds stored the attribute, so a rollback keeps it even if the
earlier class sets it only indirectly, as with `setattr`. An attribute that is listed under its own
name, as in `{"Sensor.unit": "unit"}`, says only that.

Below, the *leaving* build is the one that has stored the objects, and `self` has the renames of the
build that takes them over. In a rollback, the leaving build is the newer one.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, cast

from attrs import Factory, field, frozen

from ...codec.former_names import Renamer
from ...errors import DefinitionError
from ..storable import kinds

EXAMPLE = 'as in renamed={"Order": "Ticket", "Player.gold": "coins"}'


@frozen
class Renames:
    """The renames of one App. Each former name leads to the current one, past any in between."""

    classes: dict[str, str] = Factory(dict[str, str])
    """The current name of each renamed class, by its former name."""
    attributes: dict[str, dict[str, str]] = Factory(dict[str, dict[str, str]])
    """The renamed attributes of each class, under the current name of that class."""
    unchanged: frozenset[tuple[str, str]] = field(default=frozenset(), eq=False)
    """The attributes that are listed under their own names, each with the name of its class."""
    discarded: frozenset[str] = field(default=frozenset(), eq=False)
    """What the App lists in `removed`, and its actors' upcasters in `drops`."""

    @classmethod
    def parse(cls, declared: Mapping[str, str]) -> Renames:
        """Read the value of `App(renamed=...)`. Raises DefinitionError."""
        if not isinstance(cast(object, declared), Mapping):
            raise DefinitionError(f"App(renamed=...) takes a dict, {EXAMPLE}")
        for old, new in declared.items():
            _check_spelling(old, new)
        classes = _resolved({old: new for old, new in declared.items() if "." not in old})
        attributes: dict[str, dict[str, str]] = {}
        unchanged: set[tuple[str, str]] = set()
        for old, new in declared.items():
            owner, _, name = old.rpartition(".")
            if not owner:
                continue
            owner = classes.get(owner, owner)
            new_owner, _, new_name = new.rpartition(".")
            if new_owner and classes.get(new_owner, new_owner) != owner:
                raise DefinitionError(
                    f"App(renamed=...) cannot move {old} to another class: use an upcaster"
                )
            if new_name == name:
                unchanged.add((owner, name))
            else:
                attributes.setdefault(owner, {})[name] = new_name
        attributes = {owner: _resolved(names) for owner, names in attributes.items()}
        return cls(classes, attributes, frozenset(unchanged))

    def check(self, classes: Iterable[type]) -> None:
        """Refuse a former name that one of the app's classes still uses."""
        for cls in classes:
            name = cls.__name__
            if "__actor__" in vars(cls) and name in self.classes.values():
                raise DefinitionError(f'{name} is an actor: rename it with was="..." on the class')
            in_use = [name] if name in self.classes else []
            in_use += (f"{name}.{old}" for old in self._of_class(cls) if old in _attributes_of(cls))
            if in_use:
                raise DefinitionError(
                    f"{in_use[0]} is a former name in `renamed`, but the app still has it: give it "
                    "another name, or take it off the list"
                )

    def mark_records(self, classes: Iterable[type]) -> None:
        """Give each record class the former names of its renamed fields, as the annotation `Was`
        would. A record may be stored by its schema, whose decoder looks only at `__former_names__`.
        That maps each field to its former names."""
        for cls in classes:
            fields = _fields_of(cls) if self.attributes else ()
            former_names: dict[str, tuple[str, ...]] = vars(cls).get("__former_names__", {})
            if not fields:
                continue
            for old, new in self._of_class(cls).items():
                if new in fields and old not in former_names.get(new, ()):
                    former_names = former_names | {new: (old, *former_names.get(new, ()))}
                    cast(Any, cls).__former_names__ = former_names
                    Renamer.is_needed = True

    def class_name(self, stored: str, leaving: Renames, present: Collection[str]) -> str:
        """Return this build's name for a class that the `leaving` build has stored. `present` has
        the names of this build's classes."""
        if stored in present:
            return stored
        # Apply this build's rename, or else undo one of the leaving build's.
        earlier = (old for old, new in leaving.classes.items() if new == stored and old in present)
        return self.classes.get(stored) or next(earlier, stored)

    def attribute_names(
        self, cls: type, former: type | None, leaving: Renames, *, is_older: bool
    ) -> dict[str, str]:
        """Map the attributes that the `leaving` build has stored for its class `former` to their
        names in this build's class `cls`. Attributes that keep their names are left out.

        `is_older` tells whether this build is known to be the older one."""
        own_renames = self._of_class(cls)
        leaving_renames = leaving._of_class(former) if former else {}
        # First apply the renames that only this build declares.
        names = {old: new for old, new in own_renames.items() if old not in leaving_renames}
        # Then undo the renames that only the leaving build declares, but only if this build is
        # older or has reverted them. A later build may simply have deleted a declaration that it no
        # longer needs, and must keep the new name.
        for old, new in leaving_renames.items():
            assert former is not None
            own_attributes = _attributes_of(cls)
            if old in own_renames or new in own_renames or new in own_attributes:
                continue
            # The rename counts as reverted if the leaving build's class named the new attribute,
            # this class does not, and the App does not declare its values as dropped.
            former_had_new = new in _attributes_of(former)
            is_reverted = former_had_new and not self.is_discarded(cls, new)
            if old in own_attributes and (is_older or is_reverted):
                names[new] = old
            elif is_older and (not former_had_new or (is_reverted and cls.__dictoffset__)):
                # The older class does not name the attribute, but may set it indirectly. If it has
                # removed the attribute by its new name, the former name would hide that loss.
                names.setdefault(new, old)
        return names

    def handed_back(self, cls: type, former: type, leaving: Renames) -> frozenset[str]:
        """Return the attributes that the objects of `cls` keep, even if that class does not name
        them.

        These are the former names that the `leaving` build declares for its class `former`, and
        this build does not. By declaring a former name, the leaving build says that earlier builds,
        such as this one, store an attribute of that name.
        """
        names = leaving._former_names(former) - self._former_names(cls)
        return frozenset(name for name in names if not self.is_discarded(cls, name))

    def _former_names(self, cls: type) -> set[str]:
        """Return the attributes of a class and of its bases that `renamed` has as its keys."""
        owners = {base.__name__ for base in cls.__mro__}
        return {*self._of_class(cls), *(name for owner, name in self.unchanged if owner in owners)}

    def is_discarded(self, cls: type, attribute: str) -> bool:
        """Tell whether the App declares that the values of an attribute may be dropped."""
        full_names = (f"{base.__name__}.{attribute}" for base in cls.__mro__)
        return not self.discarded.isdisjoint((attribute, *full_names))

    def _of_class(self, cls: type) -> dict[str, str]:
        """Return the renamed attributes of a class and of its bases, by their former names."""
        names: dict[str, str] = {}
        for base in reversed(cls.__mro__):
            names |= self.attributes.get(base.__name__, {})
        return names


def _fields_of(cls: type) -> list[str]:
    return [
        *kinds.stored_fields(cls),
        *(getattr(cls, "_fields", ()) if tuple in cls.__mro__ else ()),
    ]


def _attributes_of(cls: type) -> frozenset[str]:
    return kinds.attributes_named_by(cls).union(_fields_of(cls))


def _check_spelling(old: object, new: object) -> None:
    if type(old) is str and type(new) is str:
        parts = *old.split("."), *new.split(".")
        if new.count(".") <= old.count(".") <= 1 and all(map(str.isidentifier, parts)):
            return
    raise DefinitionError(
        f"App(renamed={{{old!r}: {new!r}}}): give the former and the new name as strings, {EXAMPLE}"
    )


def _resolved(renames: dict[str, str]) -> dict[str, str]:
    """Follow each chain of renames to its end. The oldest name of a chain comes first."""
    chains: list[list[str]] = []
    for old in renames:
        chain = [old]
        while chain[-1] in renames:
            if renames[chain[-1]] in chain:
                raise DefinitionError(
                    f"App(renamed=...) leads from {old} back to a former name: to return to a "
                    "name, keep only the last rename"
                )
            chain.append(renames[chain[-1]])
        chains.append(chain)
    return {chain[0]: chain[-1] for chain in sorted(chains, key=len, reverse=True)}
