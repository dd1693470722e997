"""Which classes are mirrored, and which of their fields are omitted.

Guarantee: a rename never publishes an omitted field. If the user omits `User.ssn`, and a release
declares that it is now `User.tax_id`, then `User.tax_id` is omitted too. A name stands for all
names that were ever declared to be the same, and these *aliases* are stored in PostgreSQL with the
tables. So they still hold after the declaration is removed from the app, and after a rollback.
"""

from collections.abc import Iterable, Iterator, Mapping

from attrs import evolve, field, frozen

from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import nearest
from .layout import Labels, Layout


@frozen
class Selection:
    """The names that the user has given."""

    classes: tuple[str, ...]
    omitted: tuple[str, ...]
    aliases: Mapping[str, list[str]] = field(factory=dict[str, list[str]])
    """The aliases of each selected or omitted name that some build has had."""
    has_references: bool = field(default=False, kw_only=True)
    """Whether an actor's fields with undeclared values are references instead of JSON."""

    def learning(self, stored: Mapping[str, list[str]], layouts: list[Layout]) -> Selection:
        """Return this selection with the stored aliases, and with the aliases that these tables
        reveal. Raise OperatorError for a name that has never meant anything."""
        classes = [layout.scopes[0] for layout in layouts]
        fields = list(_field_labels(layouts))
        aliases: dict[str, list[str]] = {}
        for names, groups, what in (
            (self.classes, classes, "class"),
            (self.omitted, fields, "field"),
        ):
            for name in names:
                known = {*stored.get(name, ())}
                same = [group for group in groups if not {name, *known}.isdisjoint(group)]
                aliases[name] = sorted(known.union(*same))
                if not aliases[name]:
                    advice = nearest(name, dict.fromkeys(group[0] for group in groups))
                    raise OperatorError(f"The app's tables have no {what} {name}. {advice}")
        return evolve(self, aliases=aliases)

    def chosen(self, layouts: list[Layout]) -> list[Layout]:
        """Return the tables of the named classes, without the omitted tables and columns."""
        classes, omitted = self._expanded(self.classes), self._expanded(self.omitted)
        chosen: list[Layout] = []
        for layout in layouts:
            owner, *path = layout.scopes
            if not classes.isdisjoint(owner) and all(map(omitted.isdisjoint, path)):
                values = [one for one in layout.values if omitted.isdisjoint(layout.labels_of(one))]
                chosen.append(evolve(layout, values=tuple(values)))
        return chosen

    def absent(self, layouts: list[Layout]) -> list[str]:
        """Return the user's names that mean nothing in these tables, under any alias."""
        present = set[str]().union(*(layout.labels for layout in layouts), *_field_labels(layouts))
        return [name for name, aliases in self.aliases.items() if present.isdisjoint(aliases)]

    def omitted_labels(self) -> set[str]:
        """Return all names under which the omitted fields have been known."""
        return self._expanded(self.omitted)

    def _expanded(self, names: Iterable[str]) -> set[str]:
        return {alias for name in names for alias in self.aliases[name]}


def _field_labels(layouts: list[Layout]) -> Iterator[Labels]:
    for layout in layouts:
        yield from layout.scopes[1:]
        yield from (layout.labels_of(column) for column in layout.values if column.field)
