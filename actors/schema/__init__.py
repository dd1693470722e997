"""The routes and the schema of a whole app, and which changes to its classes are compatible.

A *route* leads from a message class to the method that handles it. The *schema* describes the app's
classes as plain values, so that two versions of the app can be compared.

routes.py                which method handles a message, and how keys are encoded
known_fields.py          refuses a request with a value that its classes lack
access_rules.py          what the rules for events need of their actors
resp_commands.py         the commands that an app offers to Redis clients
declared_values.py       removes the undeclared fields that hooks and defaults add
extreme_numbers.py       NaN and the other numbers that no request may hold
schema.py                builds the schema
removals.py              the names in `removed=`
compatibility.py         compares two schemas: messages, actors, versions
field_compatibility.py   whether new fields can decode old data
"""
