"""A replica's metrics, read from its memory-mapped counters, for people and for other tools.

sample.py             one reading, and the window between two
handler_times.py      where logic's time went
diagnosis.py          a summary of where the slowest requests spent their time
late_timers.py        whether timers are late, the busiest of their methods, and the remedy
durations.py          durations as text, with the long ones highlighted
hops.py               the path of one entry through the processes of a cluster
tables.py             the metrics as tables in a terminal
percentile_curves.py  percentile curves, in a terminal and as SVG
hdr_histogram.py      histograms in the formats of HdrHistogram
prometheus.py         the metrics in Prometheus's format
backlogs.py           those of what waits or expires
alerts.yml            Prometheus alert rules, explained in docs/operations/monitoring.md
dashboard.json        a dashboard for Grafana
flame_graph.py        the processes' sampled stacks
"""
