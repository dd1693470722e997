"""The systems that leftfold is compared with, and the code that starts them.

postgresql_bank.py                the bank; bank_interface.py is its API
postgresql_standbys.py            the same with TLS and two synchronous standbys
postgresql_warehouse.py           runs postgresql_warehouse.sql; warehouse_interface.py is its API
postgresql_tpcc.py                TPC-C's transactions, on the tables of postgresql_tpcc.sql
postgresql_copy.py                COPY, as the floor of a first load of the mirror
zodb_stock.py                     a plain domain model in ZODB, behind a ZEO server
sqlalchemy_stock.py               the same model in PostgreSQL, through SQLAlchemy
etcd.py  pysyncobj.py             three nodes each
redis_server.py                   a Redis that syncs before each answer
task_queues.py                    Celery and Dramatiq on that Redis
asgi_fronts.py                    an HTTP API on Starlette and on FastAPI
starlette_service.py              its command with TLS and a JWT login
nats_server.py                    a NATS server
click_servers.js                  rooms in Colyseus and in Socket.IO
quickfix.py                       compiles and runs quickfix_acceptor.cpp
iceoryx.py                        iceoryx2 between two Python processes
ring_native.py                    compiles and runs ring_native.c and DisruptorOneToOne.java
"""
