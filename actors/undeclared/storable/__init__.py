"""Defines which undeclared values an actor may hold, and what each consists of.

An undeclared value has no type to be converted to, so a restart must give it back with its own
class. There are three ways. A *leaf*, such as a Decimal, is stored by value. An instance of a
*plain class* is stored by its attributes. A class, a function or a *constant*, which is an object
that a module holds, is stored by name (../naming/). A value that fits none of them is replaced by
a *stand-in* that does, or else fails its command.

kinds.py          which classes can be stored, and what their instances consist of
leaves.py         the values that cannot change, and how each is written
stand_ins.py      the classes that replace others in the state
stored_random.py  the stand-in for a Random, whose draws are in random_draws.c
stored_locks.py   the stand-ins for locks and conditions
closures.py       the stand-in for a function with variables of its surroundings
buffers.py        bytearrays and NumPy's arrays, whose writes are found by comparing
"""
