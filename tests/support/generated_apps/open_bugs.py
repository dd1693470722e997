"""Findings that are bugs in leftfold and not fixed yet. They are listed, but do not fail a run."""

OPEN_BUGS = {
    "there is no other voter to repair it from": (
        "If a sole founder's journal is damaged before the entries by which the others joined, it "
        "takes itself for the only voter, and does not start."
    ),
}
"""By a pattern for the signature, or for the error of a simulated cluster: what is wrong."""
