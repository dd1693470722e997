"""Leads type checkers to an example app: the code is in actors/examples/cache/transactions.py."""

from ..examples.cache.transactions import *
