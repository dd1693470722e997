"""Reads the code of upcasters and migrations, and tries upcasters on samples.

Screening and the tools use this package outside the log. But the frozen verdicts use it too, and old
logs replay through those: add a new finding as a new function, and leave the existing ones as they are.

code_reading.py     what a migration or an upcaster reads, and a migration's identity
upcaster_trials.py  tries upcasters on samples
upcaster_state.py   finds what an upcaster keeps between its calls
upcaster_caches.py  tries whether that is only a cache
upcaster_comparisons.py  finds where an upcaster takes a plain value for a typed one
"""
