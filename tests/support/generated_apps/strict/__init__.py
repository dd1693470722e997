"""The releases of an app with `strict_releases`, and the mistakes that people make in them.

A mistake must be refused wherever it would lose a value, and a correct release must be accepted.
`upgrade --check` must predict each verdict.

releases.py   a line of releases as plain data, and how one is drawn
sources.py    the module of each release
model.py      the oracle, which imports nothing from leftfold
histories.py  takes an installation through the releases, skipping some and rolling some back
twins.py      the same verdicts as `upgrade --check` and a replica that prepares reach them
"""
