"""Leads type checkers to an example app: the code is in actors/examples/cache/keys.py."""

from ..examples.cache.keys import *
