"""What the machine reads from the log and writes to clients. All of it is replicated state.

assigned_ids.py      the ids that the log gives to named classes
slot_layout.py       the bytes of commands, replies and events; slot_layout.h for C
build_parts.py       a build whose sources take several entries
build_bodies.py      what an entry that may change the build says
build_record.py      which build of the app is active as of an entry
zone_files.py        the time zones that every replica knows, and their rules
time_bodies.py       the kinds of TIME entries, and their bytes
guest_sessions.py    the session ids that no user can have
rules.py             which of leftfold's behaviors are active as of an entry
entry_rules.py       the rules of the entry that is being applied
wordings.py          the errors that version 10 has reworded, with both texts
signatures.py        keeps the errors for wrong arguments of the methods that have moved to C
failure.py           the codes and the text of failures
error_texts.py       recognizes the errors that have only a text
client_errors.py     `Forbidden`, which handlers raise too, and its base classes
rejection.py         the reason and the details in a REJECTED reply
hidden_costs.py      the work of a call that the slow log names; unlike the rest, it is not replicated
plain_text.py        shows untrusted strings safely
syntax.py            Python code as words, for the hashes that identify builds and migrations
file_paths.py        the paths of source files, on any system
"""
