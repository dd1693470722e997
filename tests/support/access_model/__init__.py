"""Compares the real web server and a real replica with a model of who may do and see what.

A seed draws an app, its releases and a history. Everything runs in one thread on the simulated
cluster's clock, and the web server is reached only through the bytes of HTTP and WebSockets.

    PYTHONPATH=tests/support python -m access_model --seeds 0-99

model.py         the rules; start here
judge.py         compares what happened with them, in both directions
apps.py          draws an app and its releases
steps.py         what a history draws from: traffic, withdrawals, releases and faults
departures.py    present users who are removed or logged out
founders.py      callers who use up their quota of actors
forgeries.py     frames that the script would never send
histories.py     one seed
stage.py         the replica, the web server and the operator
logins.py        the caller function, and the credentials that no output may hold
pages.py         a client of the WebSocket
http_clients.py  clients of HTTP and of server-sent events
wire.py          their connections
subscribers.py   a client that subscribes at the replica
planted.py       bugs that the histories must find
"""
