"""The servers that a deployed replica runs beside itself, such as the web server.

A project has a server if its leftfold.toml has that server's section, [web] or [fix]. The
deployment copies the section's settings, with two exceptions: secrets (SECRET), and the settings
that only suit the developer's machine, such as where to listen and connect (LOCAL).
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any

from attrs import evolve, field, frozen

LOCAL = frozenset(
    {"app", "host", "port", "http", "connect", "tls-certificate", "tls-key", "insecure-i-know"}
) | {"report-to", "tls-client-authority"}
SECRET = frozenset({"token-file", "members"})
FILES = frozenset({"static", "dictionary"})
"""Settings that name a path in the application's directory."""
FIX_MEMBERS = "fix-members.toml"
LOOPBACK = ("127.0.0.1", "::1")


@frozen
class Service:
    """One server. `name` is its section in leftfold.toml, and its command."""

    name: str
    port: int
    extra: str
    """The extra that the server needs from pip, as in leftfold[web]. It may be empty."""
    advice: str
    """Comments on what the operator still has to decide."""
    settings: Mapping[str, Any] = field(factory=dict[str, Any])

    def section(
        self,
        app_directory: str,
        writable: str,
        *,
        secrets: str = "",
        certificate: str = "",
        in_container: bool = False,
    ) -> str:
        """Return this server's section of the deployment's leftfold.toml.

        `writable` is the one directory in which the server may write. `secrets` is the folder of
        the file of FIX members. `certificate` is the path of the machine's certificate and key,
        without .pem and .key.
        """
        other_settings = self._other_settings(app_directory, writable, secrets)
        listening = self._listening(certificate, in_container)
        return "\n".join([f"\n[{self.name}]", *listening, *other_settings, ""])

    def adding(self, name: str, values: Sequence[str]) -> Service:
        """Return a copy of this service, with more values in the list of one setting."""
        if not values:
            return self
        merged = list(dict.fromkeys([*self._listed(name), *values]))
        return evolve(self, settings={**self.settings, name: merged})

    @property
    def trusted_proxies(self) -> list[str]:
        """The addresses and networks whose X-Forwarded-For counts."""
        return self._listed("trusted-proxy")

    @property
    def files(self) -> list[str]:
        """The paths in the application's directory that it needs."""
        return [value for name, value in self.settings.items() if name in FILES]

    @property
    def processes(self) -> int:
        """How many processes share the server's port."""
        return self.settings.get("processes", 1)

    @property
    def origins(self) -> list[str]:
        """The sites whose pages may connect."""
        return self._listed("origin")

    @property
    def left_out(self) -> list[str]:
        """The names of the settings that are not carried over."""
        return [name for name in self.settings if name in LOCAL | SECRET]

    def _listed(self, name: str) -> list[str]:
        value = self.settings.get(name, [])
        return [value] if isinstance(value, str) else value

    def _listening(self, certificate: str, in_container: bool) -> Iterator[str]:
        yield f"port = {self.port}"
        if certificate and self.name == WEB.name:
            yield "# With the replica's certificate, which a proxy checks against ca.pem."
            yield 'host = "::"'
            yield f'tls-certificate = "{certificate}.pem"\ntls-key = "{certificate}.key"'
        elif in_container:
            yield "# Without TLS, so only a proxy that has a certificate may reach this port."
            yield 'host = "::"\ninsecure-i-know = true'
        else:
            yield "# For a proxy on this machine. Without one, set host, tls-certificate and tls-key."
            yield 'host = "127.0.0.1"'
        yield self.advice

    def _other_settings(self, app_directory: str, writable: str, secrets: str) -> Iterator[str]:
        """Yield the lines for all settings but those of `_listening`: first the file of secrets
        that the operator has to provide, and then the project's settings, with their paths
        adjusted.
        """
        if self.name == FIX.name:
            yield "# Passwords are not copied: add the members to this file."
            yield f'members = "{PurePosixPath(secrets, FIX_MEMBERS)}"'
        # Without a token file, the server would be open to everybody.
        elif SECRET & self.settings.keys():
            yield "# The secret for development is not copied: provide this file."
            yield f'token-file = "{self.name}-tokens"'
        for name, value in self.settings.items():
            if name in FILES:
                yield f"{name} = {json.dumps(str(PurePosixPath(app_directory, value)))}"
            elif name == "message-log":
                yield f"# The acceptor can write only in {writable}."
                yield f'{name} = "{writable}/fix-log"'
            elif name not in LOCAL | SECRET:
                yield f"{name} = {json.dumps(value, ensure_ascii=False)}"


WEB = Service(
    "web",
    8000,
    "web",
    '# Pages can connect only from the origins listed, as in: origin = ["https://example.com"]\n'
    "# trusted-proxy must include your proxy's address, or all visitors have that address.\n"
    "# It must include no address from which visitors can reach this port.",
    {"trusted-proxy": list(LOOPBACK), "security-headers": True},
)
FIX = Service("fix", 9878, "fix", "# Give each member the addresses of all acceptors.")
SERVICES = (WEB, FIX)


def services_of(tables: Mapping[str, Any], chosen: Mapping[str, bool | None]) -> Iterator[Service]:
    """Yield the services of a project whose leftfold.toml has these tables. `chosen` can force a
    service on or off by its name; None leaves it to the tables.
    """
    for service in SERVICES:
        is_chosen = chosen.get(service.name)
        if is_chosen or (is_chosen is None and service.name in tables):
            yield evolve(service, settings={**service.settings, **tables.get(service.name, {})})
