"""The web server, which connects browsers to a cluster. It is a separate process on any machine,
and a regular client of the replicas. ARCHITECTURE.md follows one request through it.

A *page* is a browser's WebSocket connection, and a *stream* is a connection for server-sent events.
A *guest* is a visitor without a user's name. A *build* is one version of the app's code.

Each entry below imports only later ones.

process.py       the process, which builds the parts
http/            the sockets, the routes, the HTTP API and the app's files
pages/           the WebSockets of pages
load/            who waits, and who is turned away, under overload
events/          the events that pages and streams read
live/            live queries
access/          who may do what: the gate, with the logins, the policy, the quotas and the reserve
messages/        the app's messages, as clients may send and see them
cluster/         the connection to the replicas
wire/            the formats of HTTP and of the pages' protocol
script/          the client in the browser
config.py        its options and limits
short_pauses.py  collects garbage in small steps
time_limit.py    a timeout that is cheap enough for every request
"""
