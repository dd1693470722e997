"""Hands the state to another build of the App.

In this package, a *rollback* is an operator's return to the previous build (`leftfold upgrade --back`).
It converts the current state like any other change of build, so `old` is the later release and `new`
the earlier one. A failed command or migration is also "rolled back", but that is the undo log
reverting one transaction.

activation.py        the steps of the entry that names a build
cluster_versions.py  adapts the state to the new build's cluster version
judges.py            chooses between the strict rules and the frozen ones
judge_protocol.py    what the other steps need of either
undoing.py           runs the inverses of migrations
transfer.py          carries out a judge's plan
report.py            what an activation has done to the stored values

judging/             the strict rules: whether a build may take over
frozen/              the verdicts of earlier cluster versions, which only replay
converting/          converts the state, and shows migrations the previous one
inspecting/          reads the code of upcasters and migrations, and tries upcasters on samples
predicting/          what can be said about a release outside the log
"""
