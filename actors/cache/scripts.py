"""Leads type checkers to an example app: the code is in actors/examples/cache/scripts.py."""

from ..examples.cache.scripts import *
