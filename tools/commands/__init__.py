"""The commands: `leftfold x` is the function `x` in x.py.

run.py  up.py  dev.py  demo.py               start replicas, and show what they do
config.py  deploy.py                         settings, and files for machines and containers
join.py  members.py  transfer.py  skip.py    change a cluster
survivors.py                                 compare the replicas that are left of one
upgrade.py  certificates.py                  new code, new certificates
web.py  types.py                             serve browsers
fix.py                                       accept FIX connections
work.py  effects.py                          run effects, and list those that are pending
jobs.py                                      list, follow, cancel and retry jobs
parked.py                                    list, retry and discard failed timers and results
quarantined.py                               list, release and delete quarantined actors
mirror.py                                    keep the state in PostgreSQL too
export.py  import_.py  streams.py            write to streams, and read from them
dead_letters.py                              the imported messages that failed
kill.py  pause.py                            inject faults into a local cluster
status.py  stat.py  top.py  profile.py  metrics.py    show what a replica does
log.py  trace.py  state.py  replay.py  diff.py        inspect a log
console.py                                   the same in a browser
call.py  set.py                              send a command, and correct a value
kept.py                                      the states that are kept from before releases
sql.py                                       reports over state and log
snapshot.py  backup.py  restore.py  schema.py         preserve data
restored.py                                  say whether a restored cluster is a copy
bench.py  doctor.py                          measure and check this machine

log_stat.py is `leftfold log stat`. parts/ holds the helpers and pages of the larger commands, and
new_project/ holds the templates of `leftfold new`, which is in new.py.

To add a command, write its file and add a line to TASKS in tools/cli.py. The function's signature
defines its options, and its docstring is its help. When the operator has to act, it raises
OperatorError with the cause and the remedy.
"""
