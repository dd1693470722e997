"""Leads type checkers to an example app: the code is in actors/examples/cache/tables.py."""

from ..examples.cache.tables import *
