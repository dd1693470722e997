"""Leads type checkers to an example app: the code is in actors/examples/cache/bits.py."""

from ..examples.cache.bits import *
