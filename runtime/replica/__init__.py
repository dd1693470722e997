"""Modules that all processes of a replica use.

config.py           the options of a start, and the limits of rings, frames and connections
settings_file.py    reads leftfold.toml
start_options.py    keeps the options of a member's last start
token_file.py       reads the file of tokens and their roles
member_key_file.py  keeps the keys with which a member proves itself to clients
certificate_records.py  when the certificates of the web server and the FIX acceptor expire
topology.py         the table of the processes and of the rings between them
shared_memory.py    creates and maps the rings
wiring.py           what each of consensus, journal and logic is built from
environment.py      the environment variables of the four processes
installed.py        names the Python and the libraries that are installed
duty_cycle.py       the main loop of consensus, journal and logic
running_command.py  tells the supervisor which command logic is running
recovery_costs.py   tells consensus how long entries and snapshots take
request_costs.[ch], .py  what each kind of request costs in logic, for admission
timer_outlook.h     when the app's timers are due, so that no request overtakes them
reporting.py        keeps an error in a report from ending its process
identity.py         the replica's identity and the lock of its directory
durable_files.py    writes small files atomically and durably
placement.py        assigns the processes to cores
cgroups.py          reads the limits on CPU time and memory
memory_use.py       how much memory the replica uses, and how much it may
memory_neighbors.py how much of a small limit the other processes take
out_of_memory.py    whom the kernel kills when memory runs out, and whether it has
cpu_time.py         tells from a process's CPU time whether it hangs
clock.py            the wall clock, the monotonic clock and log time
host_address.py     parses and formats host:port
server_socket.py    listens on IPv4 and IPv6 at once
shm_functions.[ch], .py  the functions of leftfold.shm, for the C of this package
"""
