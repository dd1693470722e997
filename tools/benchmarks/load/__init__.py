"""Load generators: one process sends pre-encoded commands over many connections.

connection.py    one connection's commands, and how many have been sent
frames_load.py   transfers in leftfold's frames     resp_load.py   INCR in Redis's protocol
open_loop.py     commands are due at a given rate, regardless of replies
click_players.js players in Node.js                 click_room.py  the app that they play
options_app.py   a transfer with each option
messages_app.py  an order in each kind of message
messages_page.js the page that sends those orders
millions_app.py  accounts with two indexes and a timer
bank_client.py   calls through leftfold's clients   bank_app.py    the app that it calls
plain_bank_app.py  the same app with plain methods
turn_client.py   calls that app, or PostgreSQL, in short turns
plain_ledger_app.py  the app that frames_load.py sends transfers to
driver.py        applies commands to a state machine in this process
everyday_app.py  the app of the benchmark of everyday handlers
everyday_worker.py  its process for one release    bare_objects.py  an app without leftfold
fx_app.py, world_app.py, math_app.py  its apps that also run on bare objects
app_loads.py     the calls to those three
tpcc_load.py     the rows and the transactions of TPC-C
file_loads.py    rows of files, through `import`, `set --from` and `ask_many`
statement_app.py  its app    statement_script.py  its caller of `ask_many`
notes_app.py     the app of the benchmark of distant replicas
objects_worker.py  the steps of the benchmark of tools on a model    venue_app.py  that model
holder_app.py    an actor with any number of records
ping_app.py      the app of the benchmark of effects
tenants_app.py   the app whose tenants share workers    provider.py  what its effects call
tally_app.py     the app of the benchmark of HTTP    tally_users.py  its users
jwt_login.py     their login in the deployment       token_issuer.py  their identity provider
fix_app.py       the app of the FIX benchmark
failover_worker.py  the faults of the benchmark of failovers    failover_page.js  its page
grown_worker.py  the app and the steps of the benchmark of pauses
everyday_idioms.py  the model whose lines idioms.py times
stock_model.py   the domain model of the benchmark of aggregates
stock_app.py     that model on leftfold    stock_client.py  a client of any system that runs it
books_app.py     order books of plain classes, and of declared records
books_worker.py  measures them
model_releases_worker.py  a million orders on three replicas, and the releases that convert them
"""
