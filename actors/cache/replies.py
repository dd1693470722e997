"""Leads type checkers to an example app: the code is in actors/examples/cache/replies.py."""

from ..examples.cache.replies import *
