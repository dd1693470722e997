"""What an app may declare, its schema, and which changes to its classes are compatible.

field_rules.py           the field types that messages and actors may have
annotations.py           rewrites annotations into types that msgspec decodes
collection_hints.py      the same for a deque, a defaultdict and a Counter
constraints.py           the constraints of annotated_types and pydantic
class_scope.py           reads annotations alike on every version of Python
aliases.py               what the alias of a `type` statement stands for
default_values.py        gives each object its own copy of a default value
required_fields.py       actors' fields without a default
hooks.py                 what `__post_init__` may change when an object is decoded
refusals.py              reports all that is wrong with the classes at once
text_keys.py             tuples and enums as the keys of actors
routes.py                which method handles a message, and how keys are encoded
resp_commands.py         the commands that an app offers to Redis clients
schema.py                builds the schema
compatibility.py         compares two schemas: messages, actors, versions
field_compatibility.py   whether new fields can decode old data
"""
