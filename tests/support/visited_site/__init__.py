"""The visitors of a deployed site, and a model of what they should see.

bank.py        the app, whose one account lists every deposit in order
visitors.mjs   commands and queries on a schedule, pages and event streams
visits.py      runs the visitors, and reads what they have seen
faults.py      compares that with the account's list
"""
