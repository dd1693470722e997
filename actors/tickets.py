"""Leads type checkers to an example app: the code is in actors/examples/tickets.py."""

from .examples.tickets import *
