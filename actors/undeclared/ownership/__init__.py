"""Knows which actor holds each object, and finds the objects that a command has shared.

Each actor is stored on its own. An object that two actors shared would therefore be two objects
after a restart, and a write through one actor would no longer show in the other.

owners.h, owners.c   record which actor holds an object
shared_objects.c     finds a mutable object to which a tree refers twice, which makes it a graph
used_items.h, used_items.c   record the items that a command has used, which guide that search
conflict_search.c    finds the objects of a graph that a restart would not restore faithfully
conflicts.py         words the errors for those objects
moves.c              proves that a moved object has left its former actor
unreachable.c        finds the objects that have left a graph
"""
