"""Benchmarks: each file here is a program that measures one thing and prints the results.

    python -m leftfold.tools.benchmarks.ring --runs 3      one of them; --help lists its options
    make bench                                             all of them

bank.py         an actor for each account, through leftfold's own clients
alternatives.py the same bank on PostgreSQL, Restate and DBOS
untuned.py      three apps that nobody has tuned, next to their own Python
orders.py       a warehouse's whole order, against PostgreSQL
ring.py         messages between two processes
machine.py      the state machine alone, in one process
replica.py      one replica                       redis.py        one replica against Redis
accounts.py     a thousand to a million accounts  clients.py      1 to 500 clients, against Redis
memory.py       bytes for each item of state      export.py       events into JetStream, and back
records.py      records in a dict and in a Table
cluster.py      three replicas, against etcd and PySyncObj
failover.py     a client's wait when the leader is killed or frozen
far.py          replicas in distant zones and regions, against etcd
exchange.py     where the time of an order goes   placement.py    the profiles of --placement
connections.py  ten thousand connections          idle.py         a replica that no client uses
snapshot.py     writing and reading a snapshot    large_state.py  a million accounts
recovery.py     a killed process                  recording.py    the overhead of metrics
browsers.py     what a browser costs              game.py         what a tick of the game costs
sql.py          `leftfold sql` over a million actors and their commands
console.py      the console's three clicks        simulation.py   commands a second in `simulate`
live_queries.py a click's latency, with idle live queries and on another release
fix.py          orders over FIX, against QuickFIX
everyday.py     Decimals, timers, effects, lookups and new actors, next to a deposit
options.py      each option of a class, a method and a call, next to a plain transfer
pages.py        a page of a lookup among a million actors
jobs.py         a job that pays a million bets, against one loop
threads.py      threads that share a blocking client
clicks.py       from a click to the other players, against Colyseus and Socket.IO
grown.py        pauses with half a million accounts: releases, timers, deletions and snapshots
millions.py     ten million actors on one replica

load/      clients that send encoded commands, in a closed loop or an open one
mixes/     the untuned apps, and the calls that they get
rivals/    the systems that leftfold is compared with
measure/   measurements that several programs share, and report.py: options and output

To write one: `run(...)` measures and returns plain values, `show(results)` prints them as a table,
and `main = program(run, show)` derives the flags from run's parameters (measure/report.py).
Alternate the systems under comparison within one run, and report any that are not installed. No
benchmark has a pass/fail threshold. Publish the results in docs/benchmarks.md with their command. A
test runs a short form of each program.
"""
