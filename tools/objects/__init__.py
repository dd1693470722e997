"""One view of an actor's objects, which SQL, the mirror and the console share.

An *object* is an instance of a class, and has a number that lasts. A *container* is a list, a deque,
a set, a dict or a Table. Both have an identity, so they can be in several places. Any other value,
such as a tuple, is a part of whatever holds it.

values.py      what a stored value consists of, and the names of constants; begin here
graph.py       the objects and containers of one actor, who refers to each, and what a command changes
cells.py       the graph as the cells of tables, in which a reference is an id
references.py  who refers to a few objects of a large actor, without the cost of a graph

Nothing here changes the state, and none of it is replicated.
"""
