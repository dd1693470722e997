"""Leads type checkers to an example app: the code is in actors/examples/fx/messages.py."""

from ..examples.fx.messages import *
