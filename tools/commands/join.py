"""`leftfold join`: start a new replica with an empty directory, and add it to a running cluster."""

from pathlib import Path
from typing import Annotated, Any

from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.replica.config import ReplicaConfig
from ...runtime.replica.host_address import host_and_port, parse_address
from ...runtime.replica.identity import IDENTITY_NAME
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.replica.token_file import secret_for, unnamed
from ..replicas.find_leader import find_leader
from ..replicas.replica_tokens import find_tokens
from ..replicas.run_settings import SHARED, configured
from ..terminal.option_ranges import ElectionMs, Pid, Port, Priority, ReplicaId
from ..terminal.spellings import DIRECTORY_OPTION
from .parts.run_membership import join_cluster
from .run import run


def join(
    cluster: str,
    /,
    *,
    directory: Annotated[Path, DIRECTORY_OPTION],
    peer_address: str,
    host: str = "",
    port: Port = 7700,
    tls_certificate: str = "",
    tls_key: str = "",
    tls_authority: str = "",
    token_file: Path | None = None,
    insecure_i_know: bool = False,
    learner: bool = False,
    replace: ReplicaId | None = None,
    election_ms: ElectionMs | None = None,
    priority: Priority | None = None,
    json: bool = False,
    end_with: Pid = None,
) -> int:
    """Start a new replica and add it to a running cluster; it runs in the foreground, until Ctrl-C.

    The new replica gets the next unused id, copies state and log from the leader, and votes once it
    has caught up. Start it with `leftfold run` from then on. A replica whose directory was lost
    is replaced in the same way: `--replace` with its old id removes the lost member first.

    Backups, limits and `forget-after` come from leftfold.toml and LEFTFOLD_*, as for `leftfold run`.
    If that file has [web] or [fix], the replica starts its web server or FIX acceptor too.

    Parameters
    ----------
    cluster
        The client address of a member of the cluster, as HOST:PORT, or several separated by commas.
    directory
        The new replica's data directory, which must be empty or not exist yet.
    peer_address
        Listen for other replicas on HOST:PORT, and advertise that address to them. HOST is an IP
        address or a name.
    host
        The address to listen on for clients. Default: the host of --peer-address.
    port
        The port to listen on for clients.
    tls_certificate
        PEM file with this replica's certificate.
    tls_key
        PEM file with the private key of that certificate.
    tls_authority
        PEM file with the certificate authority that signed the certificates of all replicas.
    token_file
        A file with one token per line: name=NAME role=ROLE token=SECRET, or a secret alone.
    insecure_i_know
        Do without TLS or tokens, where they would be required. Anyone who can connect may then read
        and change your data.
    learner
        Join as a learner, which replicates the log but does not vote until `leftfold members
        promote`.
    replace
        The id of a permanently lost member, which is removed first.
    election_ms
        The election timeout. Default: the cluster's setting.
    priority
        Of the voting replicas that are ready, the one with the highest priority becomes leader.
        Default: 0.
    json
        Print each line of output as a JSON object, on stdout.
    end_with
        The pid of the parent process. The replica is killed as soon as that process exits.
    """
    if (directory / IDENTITY_NAME).exists():
        raise OperatorError(
            f"{directory} already holds a replica: start it with `leftfold run`, or name an empty "
            "directory."
        )
    # --end-with means that another command runs this replica, so the settings file does not apply.
    settings = {} if end_with else configured(run, SettingsFile.find())
    # SHARED names the settings that are the same on all replicas. They become arguments of `run`.
    shared: dict[str, Any] = {
        name.replace("-", "_"): value for name, value in settings.items() if name in SHARED
    }
    peer_host, _ = host_and_port(peer_address)
    tokens, file_tokens, token_path = find_tokens(token_file)
    authority = tls_authority or Credentials.from_environment().authority
    credentials = Credentials(authority, secret_for("operator", (*unnamed(tokens), *file_tokens)))
    _, membership = find_leader([*map(parse_address, cluster.split(","))], credentials)
    config = ReplicaConfig(
        directory=directory,
        app=membership["app"],
        host=host or peer_host,
        port=port,
        peer_address=peer_address,
        tls_certificate=tls_certificate,
        tls_key=tls_key,
        tls_authority=tls_authority,
        tokens=tokens,
        token_file=token_path,
        file_tokens=file_tokens,
        insecure=insecure_i_know,
    )
    # The election timeout is the option's, else that of the settings, else the cluster's.
    cluster_election_ms = join_cluster(config, tuple(cluster.split(",")), replace, learner=learner)
    if election_ms is not None:
        shared["election_ms"] = election_ms
    shared.setdefault("election_ms", cluster_election_ms)
    return run(
        membership["app"],
        directory=directory,
        host=host or peer_host,
        port=port,
        peer_address=peer_address,
        tls_certificate=tls_certificate,
        tls_key=tls_key,
        tls_authority=tls_authority,
        token_file=token_file,
        insecure_i_know=insecure_i_know,
        priority=priority,
        json=json,
        end_with=end_with,
        **shared,
    )
