"""Leads type checkers to an example app: the code is in actors/examples/cache/long_replies.py."""

from ..examples.cache.long_replies import *
