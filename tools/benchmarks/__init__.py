"""Benchmarks: each file here is a program that measures one thing and prints the results.

    python -m leftfold.tools.benchmarks.ring --runs 3      one of them; --help lists its options
    make bench                                             all of them

Apps, through leftfold's own clients:
bank.py          an actor for each account
alternatives.py  the same bank, against PostgreSQL
aggregates.py    a plain domain model, against ZODB and against SQLAlchemy with PostgreSQL
orders.py        a warehouse's whole order, against PostgreSQL
crowd.py         more buyers than it can serve, against PostgreSQL
tpcc.py          a workload derived from TPC-C, against PostgreSQL
effects.py       how soon an effect starts and what it costs, against Celery and Dramatiq
neighbors.py     tenants that share a worker, a rate limit, and webhooks, against Celery

The state machine alone:
untuned.py       four whole apps against bare Python; profiling them chose our fast paths
lookups.py       `find` and `count`, against SQLite
everyday.py      Decimals, timers, effects, lookups and new actors, next to a deposit
options.py       each option of a class, a method and a call, next to a plain transfer
messages.py      an order as pydantic models, under `Any` and with a local datetime, in each role
records.py       records in a dict and in a Table
idioms.py        everyday lines of a plain model, beside a thousand and a million objects
memory.py        bytes for each item of state, against Redis
game.py          a tick of the game

One replica:
replica.py       its highest rate, and a restart
accounts.py      a thousand to a million accounts in one actor
millions.py      ten million actors
models.py        a model of plain classes: against plain Python, pickle, and declared records
objects.py       the console, the mirror, SQL and the other tools on one large model
waiting.py       its pauses while a million effects wait
clients.py       1 to 500 Redis clients, against Redis
idle.py          what it costs while no client uses it
ring.py          messages between two processes

Three replicas:
secure.py        as deployed, with TLS: against the same without, and against PostgreSQL
cluster.py       latency and throughput, against etcd and PySyncObj
failover.py      a client's wait when the leader is killed or frozen
far.py           distant zones and regions, against etcd
grown.py         pauses with half a million accounts: releases, timers, deletions and snapshots
model_releases.py  pauses of releases and rollbacks with a million objects in one actor

The servers around a cluster:
deployed.py      commands through nginx, with TLS and a JWT login, against Starlette
web_rates.py     commands and queries over HTTP, against Starlette, FastAPI and Redis
browsers.py      what a browser costs
message_calls.py the orders of messages.py through both Python clients, HTTP and a page
clicks.py        from a click to the other players, against Colyseus and Socket.IO
fix.py           orders over FIX, against QuickFIX
mirror.py        the state into PostgreSQL, against COPY
export.py        events into JetStream, and back; `import` and `set --from` of files

Everything else that users call:
breadth.py       the tools, subscriptions and `Folded` as an app grows, each next to a floor

load/      the apps that are measured, and the clients that load them
crowds/    buyers who do not wait, and what they visit
mixes/     the apps of untuned.py, and the calls that they get
paths/     the groups of breadth.py
rivals/    the systems that leftfold is compared with
measure/   measurements that several programs share, and report.py: options and output

A *floor* is the cost of the same work without leftfold, or of the least work that could do the job.
A *baseline* is another release of leftfold.

To write one: `run(...)` measures and returns plain values, `show(results)` prints them as a table,
and `main = program(run, show)` derives the flags from run's parameters (measure/report.py).
Alternate the systems under comparison within one run, and report any that are not installed. No
benchmark has a pass/fail threshold. Publish the results in docs/benchmarks.md with their command. A
test runs a short form of each program.
"""

import sys

if sys.argv[0] == "-m":  # Python is importing this package to run one of its programs.
    from .measure.missing_packages import explain_missing_package

    sys.excepthook = explain_missing_package
