"""The `leftfold` command and the benchmarks.

cli.py         which commands there are, and how each of them ends
__main__.py    starts cli.py so that Ctrl-C never shows a traceback
commands/      each command in the file of its name
history/       reads logs and snapshots, and folds them to any position
sql/           runs SQL over the state and the log, in a worker process with DuckDB
console/       the page of `leftfold console`, and the index behind it
simulation/    `leftfold.testing.simulate`: its processes and files
replicas/      starts replicas, finds them, and sends them an operator's requests
backups/       a series of backups: when they are taken, where they are kept, and for how long
deployment/    the files that `leftfold deploy` fills in, and the script that builds wheels
metrics/       a replica's figures, for people and for other tools
orders/        order flow for the exchange: from files, or generated
terminal/      what commands share that write to a terminal: width, progress, ranges of options
benchmarks/    programs that measure leftfold, and others beside it
typing/        types of C modules that have none of their own

Commands use the folders below them, and no folder uses commands/: what two commands share lies in
one of the others.
"""
