"""Findings that are bugs in leftfold and not fixed yet. They are listed, but do not fail a run."""

OPEN_BUGS = {}
"""By a pattern for the signature: what is wrong."""
