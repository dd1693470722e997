"""Live queries: queries that a page keeps open, and whose new answer it gets whenever that changes.

live_queries.py  reruns the queries of each page together, and equal ones once
live_costs.py    how long the cluster takes for each
live_results.py  which of their results a change outdates
rechecks.py      reruns those that rarely change, at little cost
live_answers.py  their answers for one page, whole or as patches
patches.py       computes those patches
"""
