"""Clients that speak Redis's protocol, RESP2 or RESP3.

resp_connection.h   start here: how a pipeline becomes slots, and answers become replies
resp_requests.c     turns requests into parts of a batch
resp_input.c        collects requests that are larger than the gateway's buffer
resp_arguments.c    packs the arguments of an app's own commands
resp_slots.c        writes the parts as slots for the replica
resp_replies.c      turns answers into replies, in order
resp_lift.c         turns RESP2 replies into RESP3
resp_builtins.c     answers the commands that need no actor
resp_clients.c      CLIENT
resp_status.c       INFO, ROLE and SENTINEL
resp_codec.c        reads and writes RESP and msgpack
command_table.py    the commands that an app's clients may send
"""
