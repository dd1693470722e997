"""The rules for one field: which types it may have, and how its annotation and default are read.

These checks run when an actor or a message class is defined. A *hint* is an evaluated annotation, a
*note* is an item of its `Annotated` metadata, and a *record* is an attrs class or a dataclass.

field_places.py     the line that declares a field, for a refusal
field_rules.py      the field types that messages and actors may have
annotations.py      rewrites annotations into types that msgspec decodes
collection_hints.py rewrites those of a deque, a defaultdict and a Counter
undeclared_hints.py the annotations that leave a stored value undeclared
subclasses.py       how a subclass of a declared record is stored
constraints.py      the constraints of annotated_types and pydantic
wrapped_constraints.py  finds the constraints inside a NewType
aliases.py          what the alias of a `type` statement stands for
models.py           lets messages hold pydantic's models
untyped_values.py   what a message may hold under `Any`
default_values.py   gives each object its own copy of a default value
required_fields.py  actors' fields without a default
hooks.py            what `__post_init__` may change when an object is decoded
constructors.py     how to call a class with its fields
arguments.py        builds a request's arguments by calling their classes
tuple_enums.py      lets messages hold an enum whose values are tuples
validators.py       lets pydantic validate its part of a request
text_keys.py        tuples and enums as the keys of actors

Declared types are enforced where values enter and leave. A replica's decoder calls no constructor, so
arguments.py calls them before a request is logged. An encoder writes all fields of an object, even
undeclared ones. So the machine stores an event as a receiver would decode it (`_encode_readable` in
actors/context.py), and filters each reply (actors/replies/reply_filter.py). Older cluster versions do
not, so the web server also decodes and encodes each reply and event again (runtime/web/messages/exposure.py).
"""
