"""Hands the state to another build of the App.

activation.py        the steps of the entry that names a build
build_change.py      converts the state; build_change.c has the common case
cluster_versions.py  adapts the state to the new build's cluster version
dropped_values.py    which fields a class loses, and who holds a value in them
former_state.py      what a migration sees of the previous build
frozen_schema.py     the verdicts of handover.py for `leftfold schema`, which has no state
handover.py          refuses a build that would lose data without consent
kept_types.py        which classes need not be encoded
migration_code.py    recognizes a migration by its code, and finds the fields that it reads
preparation.py       converts the actors in slices before the switch
upgrade_checks.py    what another build would break although it can read the state
"""
