"""Predicts what a release of the app will do, for its author and for operators. The *judge*
(../judging/) gives the binding verdict inside a log entry. Nothing here is replicated, so it may
read code and try samples, and any release of leftfold may correct it.

screening.py            the mistakes in a strict build for which the leader refuses it
refusal_reasons.py      completes the refusal of a build that is stopped before its entry
survey.py               what an operator's switch would drop, before the state is converted
advice.py               warnings to the author
skipped_hooks.py        the new fields that keep their default, although a hook assigns them
attribute_types.py      the undeclared attributes that get another type
constructors.py         what stored objects lack, seen by running the constructors of both builds
round_trip.py           the values that a release and its rollback do not return
schema_check.py         the verdict without any data, for `leftfold schema`
conversion_history.py   what a saved schema remembers of each upcaster and migration
conversion_check.py     the conversions that a release would skip, repeat or run out of order
older_clients.py        what breaks clients that still have the old classes
declared_access.py      who may call and receive what
guard_digests.py        tells whether a guard function has changed
handler_decisions.py    a handler's own checks of access, and its `to=`
code_slices.py          the parts of a handler that those checks depend on
access_changes.py       the ways in which a release widens access
rollback_conditions.py  what could prevent a rollback
"""
