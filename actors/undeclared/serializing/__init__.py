"""Writes and reads actors as *serialized graphs*.

Most actors are stored as a tree of their declared types. A tree cannot say that two fields refer to
one object, hold a cycle, or name an undeclared class. A serialized graph can: it numbers each
object that has an identity, and names each class.

codec.py             chooses between a tree and a graph for each actor; start here
graph_format.py      defines the format, and how each class is written
serialized_graph.h   declares the writer and the reader
graph_writer.c       writes the objects
graph_reader.c       reads the objects
loading.py           gives stored objects the classes of a build, which may be a later one
"""
