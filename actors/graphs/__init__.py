"""Defines which undeclared values an actor may hold, and how each is stored.

An undeclared value has no type to be converted to, so a restart must give it back with its own
class. There are three ways. A *leaf*, such as a Decimal, is stored by value. An instance of a
*plain class* is stored by its attributes. A class, a function or a *constant*, which is an object
that a module holds, is stored by name. A value that fits none of them is replaced by a *stand-in*
that does, or else fails its command.

kinds.py        which classes can be stored, and what their instances consist of
leaves.py       the values that cannot change, and how each is written
names.py        the names by which a build's classes, functions and constants are stored
renames.py      the classes and attributes that an App declares as renamed
registries.py   the constants and functions inside of a module's containers
paths.py        the names of the instances that modules hold at any depth
succession.py   what becomes of a stored constant in another build
lambdas.py      the names of the functions that are defined inside of others
stand_ins.py    the classes that replace others in the state
stored_random.py  the stand-in for a Random, whose draws are in random_draws.c
stored_locks.py   the stand-ins for locks and conditions
closures.py     the stand-in for a function with variables of its surroundings
buffers.py      bytearrays and NumPy's arrays, whose writes are found by comparing
conflicts.py    the errors for objects that a restart would not restore faithfully

transaction/graph.h says how commands change such state, and heaps/ writes and reads it.
"""
