"""Converts messages and state to and from msgpack, and to and from JSON for clients and tools.

The library msgspec does the work, and defines the bytes. This folder adds the types that msgspec
lacks, and faster paths in C. Start at integers.py, which has the general `encode` and `decoder`.

A *body* is the msgpack of one message. A *record* is an instance of an attrs class or a dataclass,
and a *model* is a pydantic model. An `info` is msgspec's description of a declared type.

field_types.py     the table of supported types
declared_types.py  what a declared type holds
message_codec.py   decides which classes C can encode and decode itself; message_codec.c does it
message_base.c     the base of all message classes, with fast construction; message_base.h reuses instances
message_sizes.py   which size limit applies, and the words that refuse a request
typed_values.c     the part of that codec for decimals, enums, dates, UUIDs and nested records
extension_values.c the part for models, `Any` and local datetimes; extension_values.h declares it
extended_codec.py  gives C a second try at the messages that hold those
msgpack_reader.h   reads msgpack from C
msgpack_writer.h   writes msgpack from C
key_runs.h         packs the keys of a job
integers.py        integers of any size
datetimes.py       datetimes that are not in UTC; local_times.c and local_times.h find them
object_keys.py     decodes a dict whose keys are objects, without types
field_names.py     tells quickly that a message has no unknown field; with field_names.c
former_names.py    fields that were renamed
client_json.py     JSON with all the names of a renamed field
records.py         attrs classes and dataclasses alike
subclasses.py      instances of subclasses in messages
containers.py      deque, defaultdict, Counter, NamedTuple and TypedDict
model_texts.py     the secrets and URLs in pydantic's models
extensions.py      values that msgpack must show without a declared type, such as secrets
set_order.py       sets in sorted order
local_sets.py      the order of a set that is not stored
member_order.py    the order of members that cannot be compared
unfolding.py       shared and undeclared objects as a tree, for the tools
cells.py           unfolds the values of one column, which may lead to each other
shown_values.py    reads such a tree where an operator has typed it
unions.py          unions of classes, tagged by name
json_values.py     any value of a field as JSON
state_json.py      JSON that an operator can type back in
json_input.py      messages from JSON
parser_limits.py   the words that refuse too deep a message, or too long an integer
default_marks.h    the mark on an argument that holds its default; default_marks.c writes and finds it
unknown_fields.py  the fields in a message that its classes lack
coercion.py        the lenient reading of scalars in a query string
"""
