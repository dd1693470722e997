"""The traffic of the demos: order flow for the exchange, and quotes and members for the FX venue.

action.py          one action, and its spellings
order_files.py     reads a file, in either format
pitch.py           PITCH messages
order_table.py     CSV tables (tools/input_files/): finds the columns and parses each row
cell_values.py     prices, times and ids as people and programs write them
order_flow.py      generates a flow, and turns actions into commands
distributions.py   the distributions that a generated flow is drawn from
order_source.py    the orders to send: a file or a generated flow, which can be repeated
send_orders.py     sends a flow as clients do, and measures the replies
market_maker.py    trades forever, for the demo's page
live_exchange.py   the exchange with which that page can kill the leader
fx_flow.py         the price feed and the FIX members of the FX demo
live_fx.py         its venue, with what its page shows and sends
"""
