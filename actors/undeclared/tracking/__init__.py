"""Adds undeclared objects to the state, and logs the writes to them so that they can be undone.

graph.h               the steps of a commit, and the declarations of the C for graphs; start here
undeclared_shapes.py  describes each undeclared class to C
plain_objects.c       logs the writes to plain objects, and visits the parts of any value
default_factories.c   logs the assignment of a defaultdict's factory
adopt_graph.c         makes a value a part of a graph
graph_commit.c        the steps of a transaction that concern graphs
serials.c             gives each stored object a lasting number
bare_values.py        refuses the attributes of values that are stored without any
bare_values.c         watches those values once stored, and knows a function's actor
buffers.c             finds the writes to bytearrays and arrays
"""
