"""Names that mean something in Python, SQL, JavaScript or leftfold, or differ only in case."""

import builtins
import keyword

CLASSES = (
    *("Account", "Order", "User", "Group", "Select", "Index", "Values", "Commands", "events"),
    *("Map", "Set", "Object", "Array", "Promise", "Error", "Date", "String", "Number", "Record"),
    *("Uint8Array", "State", "Connection", "Leftfold", "Warning", "Post", "Event", "Größe"),
    *("number", "string", "Function"),
)
MEMBERS = (
    *("cents", "name", "id", "type", "filter", "max", "format", "match", "class_", "t", "größe"),
    *("order", "select", "group", "end", "user", "table", "where", "null", "key", "item_key"),
    *("value", "time", "fields", "constructor", "prototype", "toString", "then", "length"),
    *("delete", "new", "function", "default", "this", "ask", "on", "version", "actor"),
)
ACTOR_BASE = ("key", "context", "at", "exists", "all", "find")
"""A plain actor has these already."""
IN_EVERY_APP = ("Actor", "Table", "Fields", "App")


class Names:
    """Gives out the names of one app. A class shares its name with nothing else, since a member
    with that name would hide it from the annotations next to it."""

    def __init__(self, rng):
        self.rng, self.classes, self.members = rng, [], set()

    def of_class(self):
        return self._draw(CLASSES, self.classes, self.members)

    def of_member(self, scope, reserved=()):
        """A name that is not in `scope` yet, to which it is added."""
        name = self._draw(MEMBERS, scope, {*self.classes, *reserved})
        self.members.add(name)
        return name

    def _draw(self, pool, scope, forbidden):
        name = self.rng.choice(pool)
        if scope and self.rng.random() < 0.15:
            twin = self.rng.choice(scope).swapcase()
            is_usable = not (keyword.iskeyword(twin) or hasattr(builtins, twin))
            name = twin if is_usable else name
        while name in scope or name in forbidden or name in IN_EVERY_APP:
            name += "x"
        scope.append(name)
        return name
