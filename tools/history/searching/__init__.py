"""Finding the first command of a log after which a condition holds.

condition.py    the expression of `replay --until`
value_names.py  the types that it can name
search.py       the first command after which it holds
narrowing.py    checks a costly condition at intervals, and narrows down where it became true
"""
