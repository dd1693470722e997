"""Corrections in bulk, for `leftfold set --from`.

row_files.py      reads the rows of a CSV or JSON file
bulk.py           asks the cluster what they would change, and then makes those changes
leftovers.py      saves the rows that a run has not applied, so that it can be resumed
interruptions.py  lets a run stop between two batches
pacing.py         sizes the batches, so that other clients do not wait
"""
