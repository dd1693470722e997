"""With the host `::`, every server answers on whichever address families its machine has.

Each case runs this file as a script, in a network namespace that has only loopback.
"""

import subprocess
import sys
from pathlib import Path
from socket import create_connection

import pytest

from leftfold import BlockingClient

ISOLATED = "unshare", "--map-root-user", "--net", "sh", "-ec"
APP = """
from leftfold import Actor, App, command, fix

class Member(fix.Session): ...

class Door(Actor[str]):
    @command(web=True, allow="anyone")
    def knock(self) -> None: ...

app = App(actors=[Member, Door])
"""
CONFIG = """
run = {app = "venue:app", host = "::", insecure-i-know = true, health = 8080, metrics = 9464}
web = {host = "::", port = 8000, insecure-i-know = true}
fix = {host = "::", port = 9878, members = "members.toml", insecure-i-know = true}
"""
NETWORKS = {
    "both": ("echo 1 > /proc/sys/net/ipv6/bindv6only", "127.0.0.1 ::1"),
    "IPv4": ("echo 1 > /proc/sys/net/ipv6/conf/lo/disable_ipv6", "127.0.0.1"),
    "IPv6": ("ip address delete 127.0.0.1/8 dev lo", "::1"),
}


@pytest.mark.long
@pytest.mark.parametrize("network", NETWORKS)
def test_every_server_answers_on_each_family(tmp_path, network):
    change, hosts = NETWORKS[network]
    set_up = f"ip link set lo up; {change}"
    if subprocess.run([*ISOLATED, set_up], check=False).returncode:
        pytest.skip("needs network namespaces, IPv6 and `ip`")
    script = f'{set_up}; exec timeout 120 "$0" "$1" {hosts}'
    subprocess.run([*ISOLATED, script, sys.executable, __file__], cwd=tmp_path, check=True)


def try_servers(hosts):
    Path("venue.py").write_text(APP)
    Path("leftfold.toml").write_text(CONFIG)
    Path("members.toml").write_text("[BANK]\npassword = 'only for this test'")
    leftfold = sys.executable, "-m", "leftfold.tools"
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([*leftfold, "run"], text=True, **streams) as replica:
        try:
            output = ""
            while not all(f":{port}" in output for port in (7700, 8000, 9464, 9878)):
                line = replica.stdout.readline()
                assert line and "Restarting" not in line, output + line
                output += line
            assert ":::" not in output
            for host in hosts:
                create_connection((host, 9878)).close()
                for port, path in (8080, "livez"), (9464, "metrics"), (8000, "leftfold.js"):
                    assert status_of(host, port, path) == 200
            for host in hosts:
                BlockingClient.connect(f"[{host}]:7700").close()
            assert "Ready on [::]:7700," in output
            subprocess.run([*leftfold, "members"], check=True)
        finally:
            replica.terminate()


def status_of(host, port, path):
    with create_connection((host, port)) as connection:
        connection.sendall(f"GET /{path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
        return int(connection.makefile("rb").read().split()[1])


if __name__ == "__main__":
    try_servers(sys.argv[1:])
