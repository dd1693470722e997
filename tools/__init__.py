"""The `leftfold` command and the benchmarks.

cli.py             the list of commands
exit_codes.py      their exit codes
__main__.py        starts cli.py so that Ctrl-C never shows a traceback
forked_command.py  imports a command once, and forks it for each save under `leftfold dev`
reference.py       generates the manual's reference pages; api_reference.py makes the one of the API
commands/          one file per command, named after it
history/           reads logs and snapshots, and replays them to any position
objects/           one view of an actor's objects, for SQL, the mirror and the console
sql/               runs SQL over the state and the log, in a worker process with DuckDB
mirror/            keeps PostgreSQL tables equal to the state
input_files/       reads CSV and JSON files of rows, for the commands that load them
corrections/       sets values in bulk, from a file
console/           the page of `leftfold console`, and the index behind it
simulation/        `leftfold.testing.simulate`: its processes and files
replicas/          starts replicas, finds them, and sends them an operator's requests
backups/           backups and their series, and what a restore forgets
deployment/        the files that `leftfold deploy` fills in, and the script that builds wheels
metrics/           a replica's metrics, for people and for other tools
demo_traffic/      order flow for the exchange: from files, or generated
terminal/          terminal output and option handling that the commands share
benchmarks/        programs that measure leftfold and compare it with other systems
typing/            symlinks that show type checkers one package `leftfold`, and a stub for posix_ipc

commands/ imports the other folders, and none of them imports it. Code that two commands share goes
in one of the others.
"""
