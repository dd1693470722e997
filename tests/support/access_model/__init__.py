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
silences.py      access that ends by the clock, also on a full disk
forgeries.py     frames that the script would never send
slips.py         `None` as receivers or as a caller, an invalid password, and a missing key
hidden_values.py records, actors and secrets under `Any`, and subclasses of a model
vault.py         the actor that tries to send those
histories.py     one seed
stage.py         the replica, the web server and the operator
logins.py        the caller function, and the credentials that no output may hold
pages.py         a client of the WebSocket
http_clients.py  clients of HTTP and of server-sent events
wire.py          their connections
subscribers.py   a client that subscribes at the replica
planted.py       bugs that the histories must find

A guard, an audience or a quota can depend on:

its actor's fields      "members", also while the actor is missing or has been deleted
its key                 "owner"
other actors            "staff": by a field, a nested query or an index
the caller              "caller" for a guard
the sender              "others", "sender_too" and "from_staff" for an audience
the clock               "shift", with silences, and with a replica that cannot write
the build               releases, rollbacks and restores change the rules; settings are part of a build
what it returns         a list, a set, a dict, a generator or None
how long it runs        the guard of `Inbox`
which actors exist      the actor quota, with what handlers create, and with outages
the shared limits       the users' reserve, by the example of timers

A handler can refuse too: it raises `Forbidden`, or makes a guarded nested call, as a query is by
default. A build is refused if it exposes what no guard offers, so a history's builds have none of
`Rules.refusals`.

The classes have their own or inherited members, and one has neither commands nor queries. Some declare
their events in `emits=`, and others emit what another actor has built. Functions have no class at all.
These are left out:

followers, failovers    One replica makes a history cheap. tests/simulated/test_read_time.py has the
                        reads that depend on who leads, and on a wrong clock.
a sender's team         Its change gives a gap, and the model never requires one. The case is in
                        tests/actors/test_withdrawn_audiences.py.
a guard that raises     It refuses like one that names nobody, but as an audience it fails the command.
`position`, `rng`       No model can predict them, and so no author can rely on them.
`due`                   Outside of timers, which have no guards, it is `now`.
quarantined actors      One replica cannot diverge.
int and UUID keys       A rule sees only their `str`, and so it does for such names.
`creates=True`          It decides whether a missing actor is an error, after the guard has run.
message classes, `was=` They give the same routes and guards, which is all that a check sees.
the other quotas        Rates, connections and keys limit a request by itself, whatever the state.
the machine's users     The simulated cluster has no kernel to own a socket or a file, so the tests of the
                        replica's ports, the console and the exports run as a second user.
older cluster versions  Each rule has a test of both its sides.
"""
