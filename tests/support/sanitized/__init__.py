"""`make sanitize`: runs tests and real replicas with the sanitizers in all of leftfold's C.

__main__.py   what is run, and when that fails
build.py      the sanitized copy of the working tree, which the fuzzers use too
invariants.py proves that such a copy checks the invariants that the C states
"""
