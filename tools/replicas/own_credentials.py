"""Lets an operator's command use the CA and the token file of the replica that it runs beside.

This grants nothing new: whoever can read those files already has that access. The credentials are
used only for a replica that was found by its directory, never for an address in --connect, and only
where the environment names no others. They are put into the environment, where all of a command's
clients and child processes look for them.
"""

import contextlib
import os
from pathlib import Path

from attrs import evolve

from ...runtime.errors import OperatorError
from ...runtime.protocol.client_frames import AUTHORITY_VARIABLE, TOKEN_VARIABLE
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.replica.start_options import StartOptions
from ...runtime.replica.token_file import read_token_file, secret_for
from .run_settings import configured_access


def use_credentials_of(directory: Path, config: Path | None = None) -> None:
    """Set the variables that are missing, from the files that this user may read."""
    options = StartOptions.load(directory)
    if not options.peer_address:  # Only a member remembers its certificates.
        configured = _configured(directory, config)
        token_file = options.standalone_token_file or configured.token_file
        options = evolve(configured, token_file=token_file)
    authority = options.tls_authority
    if authority and os.access(authority, os.R_OK):
        os.environ.setdefault(AUTHORITY_VARIABLE, authority)
    if options.token_file and os.path.isfile(options.token_file):  # Reading a pipe could hang.
        # Without a token, the replica's refusal says which variable to set.
        with contextlib.suppress(OperatorError):
            tokens = read_token_file(Path(options.token_file))
            os.environ.setdefault(TOKEN_VARIABLE, secret_for("operator", tokens))


def _configured(directory: Path, config: Path | None) -> StartOptions:
    """Return the config's options, if they belong to this directory's replica."""
    try:
        settings = configured_access(SettingsFile.find(config))
    except OperatorError:  # A command with --dir does not depend on the config.
        return StartOptions()
    if "dir" not in settings or Path(settings["dir"]).resolve() != directory.resolve():
        return StartOptions()
    return StartOptions(
        tls_authority=settings.get("tls-authority"), token_file=settings.get("token-file")
    )
