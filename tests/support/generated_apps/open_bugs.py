"""Findings that are bugs in leftfold and not fixed yet. They are listed, but do not fail a run."""

OPEN_BUGS = {
    "an upcast timer's effect has another key": (
        "the key depends on the timer's bytes, so a restore to before that release repeats the effect"
    ),
}
"""By a pattern for the signature, or for the error of a simulated cluster: what is wrong."""
