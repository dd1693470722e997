"""Process 1 of a replica: moves bytes between its sockets and the rings to the other processes.

process.py            start here: what Python does between runs of the event loop
event_loop.c          the loop: wait, deliver the replica's answers, receive, send
connections.c         the clients' connections, without I/O
sockets.c             epoll, accept, recv and send for them
delivery.c            routes replies and events to their connections
read_ahead.c          keeps the input of a client that sends without reading
answer_parts.c        sends large answers, without holding up other replies
local_users.py        which user has made a connection, for a replica without tokens
large_frames.c        announces the limit for large frames, and bounds their memory
request_times.c       measures the latency of commands and queries
client_protocol.h     what a protocol for clients must implement
frame_connection.c    leftfold's own protocol
authorization.c       whether the role of a client's token permits a request
tokens.py             supplies the tokens, reloads their file, and reports for the audit log
resp/                 Redis's protocol
session_routes.c      finds the connection that a session's answers go to
event_subscribers.c   finds the connections that have subscribed to an event
listeners.py          opens the listening sockets
python_sockets.py     the sockets that Python reads itself
stream.h              recv and send, with or without TLS, for clients and links alike
tls.py                TLS in memory, without a socket
stream_tls.c          connects that to a socket
handshakes.c          lets a crowd of new clients make its handshakes a few at a time
tls_stream.py         lets Python read and write such a socket
tls_renewal.py        reloads a renewed certificate, and warns before one expires
peers/                the links to the other replicas
"""
