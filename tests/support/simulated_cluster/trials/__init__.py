"""The apps that a campaign runs, each with its clients and the checks of what they saw.

trial.py       what the campaign needs from each
tallies.py     three counters under concurrent clients; it is quick, and checks linearizability
payouts.py     jobs and effects through releases and restores, with an operator who steps in
generated.py   an app and a history from the generator
releases.py    a line of releases from the generator, with their verdicts
inverses.py    releases with right and faulty inverses, and their rollbacks
worlds.py      linked objects that read the clock, through releases, quarantines and restores
"""
