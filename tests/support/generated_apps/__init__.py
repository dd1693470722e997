"""Writes an app and a history from a seed, runs them, and compares everything that shows values
with a model. tests/README.md says how to run it and how to extend it.

The case and the model, which import nothing from leftfold:

cases.py            a case as plain data: actors, fields, calls, changes of an upgrade
scalars.py          the scalar types and their edge values
field_types.py      the other types, and how a value is compared with what is shown
undeclared.py       `Any`, pydantic's models, and diaries of linked plain objects
text_keys.py        actor keys that are tuples or enums
values.py           the model's values, and their source
formats.py          the ways in which values are written
names.py            awkward names
routes.py           how a command leads to a write: at once, or by a timer, an effect or a post
searches.py         calls of `find` and `count`, and their results
app_source.py       writes the app's module
fix_orders.py       writes its FIX messages and their session
model.py            the oracle
release_model.py    a line of releases, their sources, and the oracle for them
awkward_apps.py     apps and releases whose state is hard to convert
payout_releases.py  a marketplace and its releases, for the cluster simulator
payout_model.py     the oracle for its payments
findings.py         what is reported

Running a case:

drawing.py          draws one from a seed
running.py          runs one
sources.py          how a command arrives
interruptions.py    kill -9, failovers, snapshots, restores and upgrades
readers/            everything that shows values
worlds.py           what the two modes share
in_process.py       on a `Scenario`
replicas.py         on real replicas
release_histories.py  takes an installation through those releases, in a mode of its own
review_histories.py   adds backfills, careless migrations and the keys of events to that mode
strict/             the releases of a strict app and their mistakes, in another mode
conversions.py      compares prepared upgrades with direct ones, in a third
imperfect_values.py  an app of its own, whose values do not quite fit their declared types
team_histories.py   two branches, reverts and skipped releases, in staging and production
web_clients.py      HTTP, server-sent events and the JavaScript client, with page.mjs
programs.py         leftfold's commands, in forks

Running many:

__main__.py         the command line
campaign.py         cases side by side
reports.py          findings by signature
shrinking.py        makes a failing case small, and writes it as a test
pasted.py           what such a test imports
open_bugs.py        findings that do not fail a run yet
"""
