"""Lets an actor hold ordinary Python objects: instances of any plain class, shared or in cycles.

    class Game(Actor):
        def __init__(self):
            self.hero = Player("Ann")  # No annotation declares this attribute or its class.
            self.party = [self.hero]  # Two references lead to one object.

Most actors are *trees*: each value has a declared type (declared/), and one reference leads to
each object. An actor such as `Game` is a *graph*. A value whose type no annotation declares is
*undeclared*. The promise is the same for both kinds of actor: a failed command changes nothing,
and a replica that has restarted behaves exactly like one that has not.

The folders follow the life of an undeclared object:

storable/      decides whether an object can be stored, and what it consists of
naming/        names the classes, functions and constants, which are stored by name
tracking/      adds an object to the state, and logs the writes to it; start at graph.h
ownership/     knows which actor holds each object, and finds objects that are shared
hashing/       keeps dicts, sets and caches right when their keys are objects that can change
serializing/   writes an actor that is a graph as bytes, and reads it back
converting/    fits the stored objects to the classes of another build
"""
