"""Leads type checkers to an example app: the code is in actors/examples/cache/scans.py."""

from ..examples.cache.scans import *
