"""Which classes are mirrored, and which of their fields are omitted.

Guarantee: a rename never publishes an omitted field. If the user omits `User.ssn`, and a release
declares that it is now `User.tax_id`, then `User.tax_id` is omitted too. A name stands for all
names that were ever declared to be the same, and these *aliases* are stored in PostgreSQL with the
tables. So they still hold after the declaration is removed from the app, and after a rollback.

A `Layout` describes one mirrored table (layout.py). The *labels* of a class or a field are the
names that one build declares for it: the current name first, and then the former ones. A table's
`scopes` has the labels of its class, followed by the labels of each field that leads to the dict
that the table shows. For a dict `User.cards` that used to be called `wallet`:

    scopes = (("User",), ("User.cards", "User.wallet"))

The aliases of a name are the union of its labels in all builds so far. So call `learning` first,
which collects the aliases that the other methods rely on.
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
    """The option --references. With it, an actor's field that may hold objects of undeclared types
    shows their ids instead of their JSON. Only object_layouts.py acts on it.
    """

    def learning(self, stored: Mapping[str, list[str]], layouts: list[Layout]) -> Selection:
        """Return this selection with the stored aliases, and with the aliases that these tables
        reveal. Raise OperatorError for a name that has never meant anything."""
        class_labels = [layout.scopes[0] for layout in layouts]
        field_labels = list(_field_labels(layouts))
        aliases: dict[str, list[str]] = {}
        for names, candidates, what in (
            (self.classes, class_labels, "class"),
            (self.omitted, field_labels, "field"),
        ):
            for name in names:
                stored_aliases = set(stored.get(name, ()))
                known_names = {name, *stored_aliases}
                # A class or a field that has one of the known names is the one that the user means,
                # so all of its labels become aliases.
                matches = [labels for labels in candidates if known_names.intersection(labels)]
                aliases[name] = sorted(stored_aliases.union(*matches))
                if not aliases[name]:
                    current_names = dict.fromkeys(labels[0] for labels in candidates)
                    advice = nearest(name, current_names)
                    raise OperatorError(f"The app's tables have no {what} {name}. {advice}")
        return evolve(self, aliases=aliases)

    def chosen(self, layouts: list[Layout]) -> list[Layout]:
        """Return the tables of the named classes, without the omitted tables and columns."""
        classes, omitted = self._aliases_of(self.classes), self._aliases_of(self.omitted)
        chosen: list[Layout] = []
        for layout in layouts:
            class_labels, *fields_on_path = layout.scopes
            is_selected = any(label in classes for label in class_labels)
            is_in_omitted_field = any(omitted.intersection(labels) for labels in fields_on_path)
            if not is_selected or is_in_omitted_field:
                continue
            columns = [
                column for column in layout.values if omitted.isdisjoint(layout.labels_of(column))
            ]
            chosen.append(evolve(layout, values=tuple(columns)))
        return chosen

    def absent(self, layouts: list[Layout]) -> list[str]:
        """Return the user's names that mean nothing in these tables, under any alias."""
        present = {label for layout in layouts for label in layout.labels}
        for labels in _field_labels(layouts):
            present.update(labels)
        return [name for name, aliases in self.aliases.items() if present.isdisjoint(aliases)]

    def omitted_labels(self) -> set[str]:
        """Return all names under which the omitted fields have been known."""
        return self._aliases_of(self.omitted)

    def _aliases_of(self, names: Iterable[str]) -> set[str]:
        return {alias for name in names for alias in self.aliases[name]}


def _field_labels(layouts: list[Layout]) -> Iterator[Labels]:
    """Yield the labels of each field that can be omitted: the fields that lead to a table, and the
    fields that are columns.
    """
    for layout in layouts:
        yield from layout.scopes[1:]
        yield from (layout.labels_of(column) for column in layout.values if column.field)
