"""Leads type checkers to an example app: the code is in actors/examples/exchange/order_book.py."""

from ..examples.exchange.order_book import *
