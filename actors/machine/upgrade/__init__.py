"""Hands the state to another build of the App.

In this package, a *rollback* is an operator's return to the previous build (`leftfold upgrade --back`).
It converts the current state like any other change of build, so `old` is the later release and `new`
the earlier one. A failed command or migration is also "rolled back", but that is the undo log
reverting one transaction.

The steps:

activation.py         the steps of the entry that names a build
build_change.py       converts the state; build_change.c has the common case
kept_types.py         which classes need not be encoded
removed_fields.py     takes the fields that are gone out of effects and wills
cluster_versions.py   adapts the state to the new build's cluster version
former_state.py       what a migration sees of the previous build
timer_successors.py   which timers a migration has set in place of those that it took
preparation.py        converts the actors in slices before the switch

The verdict:

handover.py           refuses a build that would misread data, or lose it without consent
inventory.py          every part of the state that holds an app's values
meanings.py           whether one stored value means the same to another build
item_origins.py       pairs the items of a collection with an upcaster's results
stored_classes.py     the schemas and the defaults that the check compares
actor_check.py        applies that check to actors
key_check.py          applies it to their keys
event_keys.py         applies it to the keys of retained events
message_check.py      applies it to the rest of the inventory
former_events.py      applies it to the events that only an earlier build describes
obstacles.py          the wording of a refusal
migration_history.py  which migrations count as having run
migration_review.py   judges what they have done, before it is committed
migration_code.py     what the code of a migration or an upcaster reads
copied_fields.py      tells the source of a migration's copy from its target
upgrade_checks.py     tries upcasters on samples, and warns of broken clients
upcaster_state.py     finds what an upcaster keeps between its calls
upcaster_caches.py    tries whether that is only a cache
version_8.py          the verdicts of cluster version 8
dropped_values.py     which fields a class loses, for that version and for `former`

Predictions without a state:

frozen_schema.py      the verdict, for `leftfold schema`
way_back.py           what could prevent a rollback
"""
