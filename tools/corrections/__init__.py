"""Corrections in bulk, for `leftfold set --from`.

row_files.py     reads the rows of a CSV or JSON file
bulk.py          asks the cluster what they would change, and then makes those changes
known_files.py   how far the cluster has applied a file
skipped_rows.py  the file with the rows that were left undone
spools.py        keeps the rows on disk between the passes
pacing.py        sizes the batches, so that other clients do not wait
"""
