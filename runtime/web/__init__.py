"""The web server, which connects browsers to a cluster. It is a separate process on any machine, and
a regular client of the replicas. ARCHITECTURE.md follows one request through it.

process.py       the process, which builds the parts
config.py        its options and limits
access/          who may do what: the gate, with the logins, the policy, the quotas and the reserve
http/            the sockets, the routes, the HTTP API and the app's files
pages/           the WebSockets of pages
events/          the events that pages and streams read
live/            live queries
messages/        the app's messages, as clients may send and see them
load/            who waits, and who is turned away, under overload
cluster/         the connection to the replicas
script/          the client in the browser
short_pauses.py  collects garbage in small steps
time_limit.py    a timeout that is cheap enough for every request
"""
