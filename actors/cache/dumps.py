"""Leads type checkers to an example app: the code is in actors/examples/cache/dumps.py."""

from ..examples.cache.dumps import *
