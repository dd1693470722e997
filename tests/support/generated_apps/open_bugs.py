"""Findings that are bugs in leftfold and not fixed yet. They are listed, but do not fail a run."""

OPEN_BUGS = {}
"""By a pattern for the signature, or for the error of a simulated cluster: what is wrong."""
