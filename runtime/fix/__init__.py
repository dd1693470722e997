"""`leftfold fix`: a FIX 4.4 acceptor. It is a stateless client of the cluster, so any number can run.

Without I/O:
wire.py          bytes to fields and back: framing, checksums, data fields
splitting.c      finds the messages in a stream, and their fields
reading.c        checks those fields, and converts them to the app's classes
framing.c        writes the header and the checksum
dictionary.py    strict validation against a data dictionary
requests.py      a member's message as a command of its session, or as a Reject
gaps.py          the messages that came early, and when to ask for the missing ones
heartbeats.py    what silence in either direction calls for
conversation.py  one connection: its logon, its commands and their outcomes
testing.py       `FixMember`, which drives a conversation in `Folded`

With I/O:
config.py        the options and limits
members.py       who may log on
message_log.py   the files of all messages
message_times.py counts and times a member's messages, for the metrics
connection.py    one socket: its flow control, and its commands to the cluster
process.py       the listener, the client, events and wills

A *member* is a counterparty that logs on. Each has a *session*, an actor in the cluster
(actors/fix/), which holds both sequence numbers and the messages that may be resent. Each incoming
message is one command, which acts only if its number is the next. If that command fails, the
acceptor sends a second one, which rejects the message. Outgoing messages are private events.

For each connection, the acceptor registers a *will*: a command that ends the connection if the
acceptor stops reporting. A second Logon ends it sooner, if its acceptor no longer answers.
"""
