"""How the clients open, use and wait on their sockets.

asyncio_connection.py  one connection of `Client`
asyncio_tls.py         its TLS
asyncio_batch.py       `ask_many` of `Client`
asyncio_events.py      `subscribe` of `Client`
deadlines.py           the deadlines of its calls, on one timer
wakeup.py              resumes a task from a socket's callback
blocking_socket.py     the socket of `BlockingClient`
turns.py               how its threads take turns
host_names.py          the lookup of a replica's name
credentials.py         the certificate authority and the token
greeting.py            how a connection begins, and who is sent the token; no I/O
"""
