"""Leads type checkers to an example app: the code is in actors/examples/cache/numbers.py."""

from ..examples.cache.numbers import *
