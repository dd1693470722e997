"""Log time in the types that applications use. Nothing here reads a clock.

instants.py    nanoseconds to and from `datetime` and `timedelta`
read_time.py  hides log time from queries while it is out of date
schedules.py   recurring timers
zones.py       the rules of time zones, as a build keeps them
"""
