"""Hands the state to another build of the App.

A *build* is one version of the app's code. The state consists of objects of the old build's
classes, and the new build may have dropped `Order.note`, or may read its cents as euros. So a log
entry names the new build, and every replica does the same at that entry: a *judge* decides whether
each stored value keeps its meaning, the state is converted to the new classes, and the new
migrations run. This is an *activation*. It takes effect whole, or is refused and leaves the old
build active.

In this package, a *rollback* is an operator's return to the previous build (`leftfold upgrade --back`).
It converts the current state like any other change of build, so `old` is the later release and `new`
the earlier one. A failed command or migration is also "rolled back", but that is the undo log
reverting one transaction.

activation.py        the steps of the entry that names a build
cluster_versions.py  adapts the state to the new build's cluster version
judges.py            chooses between the strict rules and the frozen ones
judge_protocol.py    what the other steps need of a judge
undoing.py           runs the inverses of migrations
transfer.py          carries out a judge's plan
report.py            what an activation has done to the stored values

judging/             the strict rules: whether a build may take over
frozen/              the verdicts of earlier cluster versions, which only replay
converting/          converts the state, and shows migrations the previous state
inspecting/          reads the code of upcasters and migrations, and tries upcasters on samples
predicting/          what can be said about a release outside the log
"""
