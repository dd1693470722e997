"""The other side of a FIX connection.

cases.py        runs QuickFIX's acceptance cases
peers.py        a member that writes and reads raw messages, in `Folded` or over a socket
engine.py       a member in `Folded` that keeps its numbers and reconnects
acceptors.py    runs `leftfold fix`
clock.py        keeps a test on the real clock away from the venue's end of day
quickfix.py     builds and runs initiator.cpp, an initiator that uses QuickFIX
jspurefix.cjs   an initiator that uses jspurefix
reference.py    the parser, the reader and the framing in plain Python
comparison.py   checks that the C agrees with that, on any input
"""
