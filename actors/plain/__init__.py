"""Actors as plain classes, whose methods are their messages.

actor_class.py   `Actor`, and how a subclass becomes an actor type; actor_base.c has `key`, `context`, `at`
methods.py       `@command`, `@timer` and `@query`: the message class of each; method.c calls them
tuple_key_decoding.c  turns the usual tuple keys from JSON into tuples
loose_arguments.py  `*args` and `Iterable` in such a message
annotated_constants.py  tells `MAX: int = 5` from a field
inheritance.py   mixins and abstract bases
pickling.py      lets `pickle` find the message classes of methods
contents.py      collects an App's actors, functions and messages
mentions.py      finds the events and effects that an actor's code names
defining_packages.py  tells an app's own base classes from a library's
shared_events.py   which events an actor may emit without naming them
constants.py     the records that an app's modules hold as constants
app_shapes.py    the shapes and the names of an app's classes
unsent.py        refuses code that builds a message and drops it
missing_actor.py what `at` returns for an actor that has to be created explicitly
migration_order.py  the order in which migrations run
proxy.py         what a client's `at` returns

Each method gets a message class, so the machine, the clients and the tools see no second kind of
actor. These classes have names instead of ids: see protocol/assigned_ids.py.
"""
