"""A whole deployment with default settings, on machines whose clocks a test can move.

machine.py         starts programs with a clock of their own, and pauses them
deployment.py      the replicas, and one of each long-lived party around them
uses.py            uses each party once, and checks the result
python_clients.py  the program that holds both Python clients and their subscriptions
pages.mjs          the same for two pages, one of them with a login
"""
