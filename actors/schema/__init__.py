"""What an app may declare, its classes as plain values, and what a change of them would break.

field_rules.py           the field types that messages and actors may have
annotations.py           rewrites annotations into types that msgspec decodes
default_values.py        gives each object its own copy of a default value
routes.py                which method takes a message, and how keys become bytes
resp_commands.py         the commands that an app offers to Redis clients
schema.py                makes the schema
compatibility.py         compares two schemas: messages, actors, versions
field_compatibility.py   whether new fields read what old ones wrote
"""
