"""The bytes of an actor that no tree of declared types could hold.

heap_format.py    the format, and how each class is written
heap_writer.c     writes the entries          heap_reader.c     reads them
loading.py        gives stored objects the classes of a build, which may be a later one
constant_copies.py  copies a stored constant whose name that build lacks or has changed
adaptation.py     fits them to classes whose attributes have changed
field_defaults.py gives a new field its value
upcasting.py      runs a release's upcasters on them
inverting.py      runs their inverses
differences.py    compares two object graphs, such as one before and after a round trip
plain_fields.py   gives an actor's upcaster its declared fields as plain values
heap_census.c     tells whether upcasters have displaced a shared object
sharing.py        then keeps it shared
object_graph.py   takes objects apart for those
early_copy.py     converts a huge actor before the switch, with heap_copy.c
dismantling.c     frees it after the switch
codec.py          chooses between a tree and a heap for each actor
"""
