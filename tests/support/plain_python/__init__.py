"""Plain Python as the oracle: an app does on leftfold what it does without, or leftfold refuses it.

stand_in.py    the author's API in plain Python, with no encoding, slots or restarts
cases.py       reads a table of tiny apps, and gives each its source
comparison.py  runs a case on both, and gives the verdict
__main__.py    prints the verdicts of a table, for trying new cases
"""
