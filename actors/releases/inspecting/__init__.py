"""Reads the code of upcasters and migrations, and tries upcasters on samples.

An *upcaster* converts the fields of an actor or a message from one version of its class to the
next. A *migration* is a function that changes the state once, at a release. A *sample* is a made-up
object of the old class.

The leader's screening of a new build and the tools use this package outside the log. But the judge
in ../frozen/ uses it too, and old logs must replay with the same verdicts. So add a new finding as
a new function, and leave the existing ones as they are.

code_reading.py     what a migration or an upcaster reads, and a migration's identity
upcaster_trials.py  tries upcasters on samples
upcaster_state.py   finds what an upcaster keeps between its calls
upcaster_caches.py  tries whether that is only a cache
upcaster_comparisons.py  finds where an upcaster takes a plain value for a typed one
"""
