"""Leads type checkers to an example app: the code is in actors/examples/cache/strings.py."""

from ..examples.cache.strings import *
