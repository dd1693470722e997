"""The helpers and pages of the larger commands. Each name begins with that of its command.

run_membership.py      bootstraps or joins a cluster
run_backups.py         plans a replica's backups, and founds no cluster beside them
run_past.py            whether a replica has had an entry or a vote, however damaged its log is
run_display.py         shows a replica's events
dev_files.py           the files that `leftfold dev` watches
dev_processes.py       the processes that it runs
dev_routes.py          the service of [routes], which it runs too
dev_service.py         the process of that service
dev_proxy.py           one origin for it and the web server
dev_imports.py         which of them a saved file concerns
dev_ports.py           finds its port clashes
dev_check.py           tries the saved code on a copy of the state
dev_replica.py         serves the saved code
upgrade_report.py      prints the result of `leftfold upgrade --check`
upgrade_start.py       checks that a replica would start with the new code
upgrade_import.py      imports that code in a replica's environment
upgrade_wait.py        `leftfold upgrade --wait`
demo_cluster.py        the demo with three replicas
demo_web.py, .html     the exchange in a browser
demo_fx.py, .html      the FX venue in a browser
demo.css, demo.js      what those two pages share
profile.html           the page that `leftfold profile` fills in
"""
