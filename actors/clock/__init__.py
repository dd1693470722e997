"""Log time in the types that applications use. Nothing here reads a clock.

instants.py    nanoseconds to and from `datetime` and `timedelta`
read_time.py   keeps an outdated log time from reads
schedules.py   recurring timers
zones.py       the rules of time zones, as a build keeps them
"""
