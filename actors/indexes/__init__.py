"""Indexes over actors' fields, and the lookups that use them.

indexes.py       `index` and `Index`, and which indexes a class keeps
indexed_fields.py  the types that an index takes: scalars, tuples, and collections of either
sortable.py      the order-preserving encoding of values; reducers.c has decimals, times and tuples
keys.py          the order of keys, and conditions on them; tuple_keys.c has the common case
index.h, index.c  an index, and its class; the entries are in the tree of sorted_entries.c
index_entries.c  encodes a value and a key as an entry, and finds duplicates in a unique index
index_updates.c  follows a transaction's writes, and checks uniqueness before its commit
index_moves.c    moves an actor's entries, at once or through a queue
index_filling.c  indexes a whole table of actors
index_reads.c    lists and counts the entries in a range
item_rows.c      gives an actor an entry for each item of a collection
frozen_buffers.c  turns a bytearray in an indexed field into bytes
tracked_lookups.py  records the ranges that a live query reads
lookups.py       `all`, `find` and `count`, and their choice of an index
combined_lookups.py  the same for a base class
advice.py        the remedy for a lookup that examines too many actors
scans.py         tells a profiler of such lookups
late_rejections.py  explains a duplicate that a handler has tried to catch
plans.py         plans a lookup once for each form
readers.py       describes a plan to reader.c and reader_ranges.c, which run its usual lookups
criteria.py      the conditions and the order of a lookup; conditions.c tests the common values
index_paths.py   the ranges of an index that some conditions select
domains.py       fails a lookup by a value that its field cannot hold
"""
