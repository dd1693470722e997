"""The bank of postgresql_bank.py on a primary with two standbys, of which one must have synced each
commit. Clients and standbys connect with TLS, verify the certificate, and send a password."""

import os
import secrets
from collections.abc import AsyncGenerator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from ...replicas.local_cluster import free_ports
from .bank_interface import Server
from .postgresql_bank import Installation, connect_once_ready, open_accounts

STANDBYS = ("first_standby", "second_standby")
AUTHORITY, CERTIFICATE, KEY = "ca.pem", "127.0.0.1.pem", "127.0.0.1.key"
IN_QUORUM = """
SELECT count(*) FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)
WHERE ssl AND sync_state = 'quorum'
"""


@asynccontextmanager
async def replicated_database(
    names: list[str], certificates: Path, directory: Path | None
) -> AsyncGenerator[tuple[str, list[Server]]]:
    """Yield the primary's URL and the three servers. The folder `certificates` has the files for
    127.0.0.1."""
    with Installation.temporary(directory) as installation, ExitStack() as stack:
        scratch, password = installation.scratch, secrets.token_hex(8)
        _give_secrets(installation, certificates, password)
        ports = free_ports("127.0.0.1", 1 + len(STANDBYS))
        url = f"postgresql://bank:{password}@127.0.0.1:{ports[0]}/postgres"
        url += f"?sslmode=verify-full&sslrootcert={scratch / AUTHORITY}"
        tls = ["ssl=on", "ssl_min_protocol_version=TLSv1.3"]
        tls += [f"ssl_cert_file={scratch / CERTIFICATE}", f"ssl_key_file={scratch / KEY}"]

        def serve(name: str, port: int) -> Server:
            return stack.enter_context(installation.serve(name, port, f"cluster_name={name}", *tls))

        await installation.create("primary", "--auth=scram-sha-256", "--pwfile=password")
        servers = [serve("primary", ports[0])]
        async with await connect_once_ready(servers[0], url) as primary:
            await open_accounts(primary, names)
            for name, port in zip(STANDBYS, ports[1:], strict=True):
                await installation.run(
                    "pg_basebackup", f"-D{name}", "-d", url, "-R", "-cfast", "-N"
                )
                servers.append(serve(name, port))
            quorum = f"ANY 1 ({', '.join(STANDBYS)})"
            await primary.execute(f"ALTER SYSTEM SET synchronous_standby_names = '{quorum}'")
            await primary.execute("SELECT pg_reload_conf()")
            await servers[-1].once_ready(lambda: _require_standbys(primary), ConnectionError)
        yield url, servers


def _give_secrets(installation: Installation, certificates: Path, password: str) -> None:
    (installation.scratch / "password").write_text(password)
    for name in (AUTHORITY, CERTIFICATE, KEY):
        (certificates / name).copy_into(installation.scratch)
    for file in installation.scratch.iterdir():
        file.chmod(0o600)
        os.chown(file, installation.user, -1)


async def _require_standbys(primary: Any) -> None:
    cursor = await primary.execute(IN_QUORUM)
    (count,) = await cursor.fetchone()
    if count < len(STANDBYS):
        raise ConnectionError(f"only {count} standbys are synchronous and use TLS")
