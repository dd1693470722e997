"""Findings that are bugs in leftfold and not fixed yet. They are listed, but do not fail a run."""

OPEN_BUGS = {
    "wrong meaning of a stored call": "a release may misread effects, ended jobs and dropped items",
    "wrong meaning of a field": "an upcaster turns off the checks of its whole class",
    "of type int, and comes back as": "a new field's default does not get the field's type",
    "one slice of a preparation|has stopped preparing": "a slice ends by count, not by time",
}
"""By a pattern for the signature, or for the error of a simulated cluster: what is wrong."""
