"""Live queries.

live_queries.py  reruns the queries of each page together, and equal ones once
live_costs.py    how long the cluster takes for each
live_results.py  which of their results a change outdates
live_answers.py  their answers for one page, whole or as patches
patches.py       computes those patches
"""
