"""The other side of a FIX connection.

cases.py        runs QuickFIX's acceptance cases
peers.py        a member that writes and reads raw messages, in `Folded` or over a socket
"""
