"""Checks each value that a command writes against its declared type, and adds it to the state.

Python does not enforce annotations, but a snapshot is decoded by them. A `str` in a `UUID` field
would come back as a UUID, and a replica that has restarted would differ from one that has not. So
a commit checks every written value, and converts it or fails the command.

A *shape* describes a type to C. A *location* is anything that holds a value: a field, or an item or
a key of a container. To *adopt* a value is to make it a part of the state, so that later writes to
it go into the undo log (transaction/).

shape.h, shape.c       define shapes; start at shape.h
shapes.py              makes the shapes of an app's declared types
definitions.py         the kinds, flags and traits of a shape
check_value.c          decides whether a snapshot can hold a written value
conversion.py          gives a value its declared type, unless a later command could tell
shallow_conversion.py  converts a container, and leaves its items what they are
hook_runs.py           runs validators and `__post_init__` on what has changed
adopt_value.c          makes a written value a part of the state
deviations.c           finds how a message differs from its declared classes
sent_values.py         refuses a message whose receiver would take an enum or a record for another

Values without a declared type, and objects that are shared, are the subject of undeclared/.
"""
