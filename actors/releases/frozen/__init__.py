"""The frozen verdicts on a change of build: those of cluster versions 7 to 9, which versions up to 15
also gave for an app without `strict_releases`.

They infer the author's consent from source, bytecode and samples. A log does not record that a build
was accepted, so each replay computes the verdict again: change nothing here that could alter one.

So this package has its own rules, even where releases/judging/ has the same code today. The two share
only what carries a verdict out: releases/converting/, which has to follow the layout of the state, the
description of the decoder in actors/schema/, and the plain data that a judge is given and returns.
This one reads code with releases/inspecting/. An import contract lists what it may use of releases/.

version_9.py          refuses a build that would misread data, or lose it without consent
version_8.py          the weaker verdicts of cluster version 8
lost_values.py        finds the values that those count as lost
stored_classes.py     the schemas and the defaults of a build's classes
inventory.py          the parts of the state that hold messages
meanings.py           whether one stored value means the same to another build
item_origins.py       pairs the items of a collection with an upcaster's results
actor_check.py        applies that check to actors
findings.py           what it has found in them
key_check.py          applies it to their keys
event_keys.py         applies it to the keys of retained events
message_check.py      applies it to the rest of the inventory
former_events.py      applies it to the events that only an earlier build describes
obstacles.py          the wording of a refusal
migration_history.py  which migrations count as having run
migration_review.py   judges what they have done, before it is committed
migration_code.py     what follows from the code of a migration or an upcaster
copied_fields.py      tells the source of a migration's copy from its target
"""
