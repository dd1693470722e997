"""Judges whether a new build may take over the state. The rule: a stored value keeps its meaning,
and disappears only if the build declares that or an operator consents.

A verdict depends on declarations, schemas and stored values, and never on source, bytecode or
samples. Each replay computes it again, so changing one takes a new rule in protocol/rules.py.

strict_judge.py     gives the verdict, and words the refusals of releases and rollbacks
migration_rules.py  which migrations run, and which must have run
refusals.py         the phrases that those refusals share
build_pair.py       the two builds that are compared
stored_classes.py   the schemas and the defaults of a build's classes
inventory.py        every part of the state that holds an app's values
declarations.py     the fields that a build names, and the problems that a field can have
type_changes.py     what could go wrong with a class, judged by two schemas
whole_numbers.py    the numbers that a rollback turns into integers again
new_homes.py        where an upcaster may have moved an enum or a NamedTuple
class_change.py     what does go wrong with one stored object
nested_losses.py    what the records inside an upcaster's result lose
nested_records.py   finds those records
load_check.py       what loading changes in one object
value_changes.py    compares the object with what its decoder was given
class_traits.py     what can make a class load differently, though its schema is the same
actor_check.py      applies class_change.py and load_check.py to actors
graph_check.py       judges an actor by its objects, where no schema describes them
actor_inverse.py    takes an actor back to an older version, and finds what that loses
message_inverses.py takes the stored messages back to an older version
way_back.py         what else a switch to an older build needs
findings.py         what those checks have found in the actors
unique_values.py    the unique indexes that the stored actors would break
key_check.py        applies class_change.py to their keys
event_keys.py       applies key_check.py to the keys of retained events
message_check.py    applies class_change.py to the rest of the inventory
message_rewrites.py takes lost fields out of stored messages
former_events.py    checks the events that only an earlier build describes
unit_changes.py     the messages that an actor's change of unit may leave behind
module_changes.py   the start of the watch over the app's modules, and copies of constants
zone_changes.py     a change between datetimes in UTC and as they were sent
drops.py            counts what a release drops

The checks work on *plain* values, as msgpack decodes them without a type: a record is a dict of its
fields, and a Decimal is a string. A *problem* is one change of one field that harms some of its
values. It is *named* if the build has declared it, as with `removed=`.
"""
