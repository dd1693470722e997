"""Leads type checkers to an example app: the code is in actors/examples/cache/hashes.py."""

from ..examples.cache.hashes import *
