"""The state as bytes, and back.

format.py         the records of a snapshot
writer.py         state to records          reader.py         records to state
actor_codec.py    how the instances of one actor type are encoded
large_fields.py   large dicts and lists, which are written piece by piece
table_runs.py     the items of a Table, which C encodes in place
in_place.c        encodes a value without touching its objects
layouts.py        describes a declared type to that C
jobs.py           jobs, and whether a build can continue them
batching.py       how many actors are encoded at once
depth.py          a higher recursion limit for deeply nested states
comparison.py     the digests by which replicas compare their states
round_trip.py     whether a value survives serialization
"""
