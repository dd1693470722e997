"""Converts an actor that is a graph for another build.

A release writes the actor with the old build and reads it with the new one (../serializing/). The
original stays untouched, and objects that were shared stay shared. The files here make up for the
differences between the two builds' classes.

adaptation.py        fits stored objects to classes whose attributes have changed
field_defaults.py    gives a new field its value
constant_copies.py   copies a stored constant whose name the new build lacks or has changed
upcasting.py         runs a release's upcasters on stored objects
plain_fields.py      gives an actor's upcaster its declared fields as plain values
reference_census.c   tells whether upcasters have displaced a shared object
sharing.py           keeps such an object shared
inverting.py         runs the inverses of upcasters
differences.py       compares two object graphs, such as one before and after a round trip
object_graph.py      takes objects apart, for upcasting and comparing
early_copy.py        converts a huge actor in steps before the switch, with copy_stages.c
dismantling.c        frees the former actor after the switch
"""
