"""What an actor may hold besides its declared types. Such a value is stored as what it is.

kinds.py        which classes can be stored, and what their instances consist of
leaves.py       the values that cannot change, and how each is written
names.py        the names by which a build's classes, functions and constants are stored
renames.py      the classes and attributes that an App declares as renamed
registries.py   the constants and functions inside of a module's containers
paths.py        the names of the instances that modules hold at any depth
succession.py   what becomes of a stored constant in another build
lambdas.py      the names of the functions that are defined inside of others
stand_ins.py    the classes that replace others in the state
stored_random.py  the one for a Random, whose draws are in random_draws.c
stored_locks.py   those for locks and conditions
closures.py     the one for a function with variables of its surroundings
buffers.py      bytearrays and NumPy's arrays, whose writes are found by comparing
conflicts.py    the errors for objects that could not stay what they are

transaction/graph.h says how commands change such state, and heaps/ writes and reads it.
"""
