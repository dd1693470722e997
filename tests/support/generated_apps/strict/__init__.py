"""The releases of an app under today's rules, and the mistakes that people make in them.

A mistake must be refused wherever it would lose a value, and a correct release must be accepted.
`upgrade --check` must predict each verdict.

releases.py   a line of releases as plain data, and how one is drawn
sources.py    the module of each release
model.py      the oracle, which imports nothing from leftfold
histories.py  takes an installation through the releases, skipping some and rolling some back
twins.py      the same verdicts as `upgrade --check` and a replica that prepares reach them

Each seed also has a second, smaller app, whose releases could change values without dropping any:

value_types.py      hooks, key types, enums and NamedTuples, and how each may change
value_histories.py  changes them, alone and beside a move

And a third, whose releases are rolled back:

inverse_histories.py  changes of unit with right, wrong, raising and missing inverses
"""
