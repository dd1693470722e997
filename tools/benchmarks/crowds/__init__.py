"""The parts of the benchmark `crowd`.

arrivals.py     buyers who arrive whether or not earlier ones were served, and the figures of a peak
sale_app.py     the ticket sale that they come for
web_buyers.py   buyers with HTTP, and with pages
venues.py       starts each system, and says how a buyer calls it
plot.py         goodput and latency against offered load
"""
