"""An example app has the same classes under its module name and under its folder."""

from typing import assert_type

from leftfold.actors import ledger
from leftfold.actors.examples.exchange.order_book import Book
from leftfold.actors.examples.ledger import Deposit
from leftfold.actors.exchange import order_book

assert_type(ledger.Deposit("alice", 1), Deposit)
assert_type(order_book.Book(), Book)
