"""Writes and reads actors as *serialized graphs*, which the code calls `heaps`.

Most actors are stored as a tree of their declared types. A tree cannot say that two fields refer to
one object, hold a cycle, or name an undeclared class. A serialized graph can: it numbers each
object that has an identity, and names each class.

A release converts such an actor by writing it with the old build and reading it with the new one.
The original stays untouched, and objects that were shared stay shared.

heap_format.py    the format, and how each class is written
heap_writer.c     writes the entries          heap_reader.c     reads them
loading.py        gives stored objects the classes of a build, which may be a later one
constant_copies.py  copies a stored constant whose name that build lacks or has changed
adaptation.py     fits stored objects to classes whose attributes have changed
field_defaults.py gives a new field its value
upcasting.py      runs a release's upcasters on stored objects
inverting.py      runs the inverses of upcasters
differences.py    compares two object graphs, such as one before and after a round trip
plain_fields.py   gives an actor's upcaster its declared fields as plain values
heap_census.c     tells whether upcasters have displaced a shared object
sharing.py        keeps such an object shared
object_graph.py   takes objects apart, for upcasting and comparing
early_copy.py     converts a huge actor before the switch, with heap_copy.c
dismantling.c     frees the former actor after the switch
codec.py          chooses between a tree and a graph for each actor
"""
