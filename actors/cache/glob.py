"""Leads type checkers to an example app: the code is in actors/examples/cache/glob.py."""

from ..examples.cache.glob import *
