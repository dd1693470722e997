"""`leftfold fix`: a FIX 4.4 acceptor. It is a stateless client of the cluster, so any number can run.

Without I/O:
wire.py          bytes to fields and back: framing, checksums, data fields
dictionary.py    strict validation against a data dictionary
requests.py      a member's message as a command of its session, or as a Reject
conversation.py  one connection: its logon, gaps, resends and heartbeats
testing.py       `FixMember`, which drives a conversation in `Folded`

With I/O:
config.py        the options and limits
members.py       who may log on
connection.py    one socket: its flow control, and its commands to the cluster
process.py       the listener, the client, events and wills

The sessions themselves are actors (actors/fix/).
"""
