"""`simulate`, and the parts of it that need processes and files. The rest is actors/simulation/.

simulate.py        the loop: generate, compare, report
findings.py        a failing history while it shrinks: its progress and its deadline
replayers.py       processes with other hash seeds, which replay the histories' logs
replay_worker.py   the program that such a process runs
data_directory.py  writes a history as a replica's directory
"""
