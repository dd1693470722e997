"""Apps that were written from the manual alone, and the mixes of calls that they get in a day.

The apps stand for what users write, so they are never changed to suit a benchmark.

warehouse.py  marketplace.py  help_desk.py  sportsbook.py   the apps
days.py       the calls of each day
side.py       what runs those calls and times them, which is one of these two:
machine_side.py  a state machine, as a replica builds it
floor_side.py    bare Python objects, with the stand-ins of stand_ins.py
worker.py     the process of one side
partners.py   the warehouse's effects, for a real worker
wholesaler.py the app of ../tpcc.py
loans.py      the app of ../lookups.py, which is written for that benchmark
"""
