"""Leads type checkers to an example app: the code is in actors/examples/cache/keyspace.py."""

from ..examples.cache.keyspace import *
