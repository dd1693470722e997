"""What a leader puts into the log, and when. Each file uses only those above it.

proposer.py            stamps and appends every entry, and says whether there is room for one
time_entries.py        every TIME entry, and the reasons for one
build_entries.py       the entries that activate a build
term.py                the entries that start a term, and the end of the term
late_timer_reports.py  what the output says about late timers
timers_first.py        keeps requests from overtaking timers
"""
