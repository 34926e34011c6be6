"""Finds the address of a cluster's masters, and the credentials with which a client calls them.

The sources are, in order of precedence: ORCHESTRA_* environment variables, a context of the configuration
file, and the ServiceAccount of the pod that the program runs in. ORCHESTRA_CONFIG overrides the path of the
configuration file.
"""

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.rpc.metadata import AUTHORIZATION, impersonation_metadata
from orchestra.base import service_account_files
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.client.authentication import cluster_tls
from orchestra.client.contexts import Config, Context, load_config

if TYPE_CHECKING:
    from orchestra.aio.rpc.contract import Tls

DEFAULT_SERVER: Final = "127.0.0.1:7070"
_FILE_BYTES_MAX: Final = 1 << 20


class Credentials(NamedTuple):
    """How a client authenticates the server and itself.

    Without any credentials, a client uses no TLS. Such a client is accepted if the cluster's authentication
    is off. On the master's machine, root and the master's user are also accepted, at its local socket.

    authorities, certificate, key: the trusted CA certificates, the client certificate and its key, as PEM.
    token, token_file: a bearer token, or a file with one. The file is read for each call, since a pod's token
    is rotated.
    as_user, as_groups: the user and groups to impersonate.
    login_file: a file with the tokens of `orchestra login`. A call blocks while their ID token is renewed.
    login_server: the comma-separated addresses of the masters that renew it. `for_server` sets it.
    """

    authorities: bytes = b""
    certificate: bytes = b""
    key: bytes = b""
    token: str = ""
    token_file: str = ""
    as_user: str = ""
    as_groups: tuple[str, ...] = ()
    login_file: str = ""
    login_server: str = ""

    def __repr__(self) -> str:
        return "Credentials(…)"

    def for_server(self, server: str) -> "Credentials":
        """Returns credentials whose token from `orchestra login`, if any, is renewed at these addresses."""
        return self._replace(login_server=server) if self.login_file else self

    def tls(self, address: str) -> "Tls | None":
        """Returns the TLS settings for an address, or None for plain text.

        Raises: UsageError if there are no CA certificates, which TLS needs, but there is a client certificate
        or a token would be sent to another machine.
        """
        has_token = self.token or self.token_file or self.login_file
        if self.authorities:
            is_anonymous = not (has_token or self.certificate)
            return cluster_tls(self.authorities, self.certificate, self.key, is_anonymous=is_anonymous)
        if self.certificate or (has_token and not is_loopback(address)):
            raise UsageError(
                "credentials need the cluster's authority: set --certificate-authority or "
                "ORCHESTRA_CA_FILE to a file with the output of `orchestra cluster authority`"
            )
        return None

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """Returns the gRPC metadata for the token and for impersonation. Raises: OrchestraError."""
        if self.login_file:
            from orchestra.client.logins import current_login

            token = current_login(self.login_file, self.login_server, self.authorities).id_token
        else:
            token = (read_text(self.token_file) if self.token_file else self.token).strip()
        if not (token.isascii() and token.isprintable()):
            raise UsageError("the token is damaged: it has a line break, or letters that no token has")
        bearer = ((AUTHORIZATION, f"Bearer {token}"),) if token else ()
        if self.as_user or self.as_groups:
            return bearer + impersonation_metadata(self.as_user, self.as_groups)
        return bearer

    def overridden(
        self, authorities_file: str, certificate_file: str, key_file: str, token: str
    ) -> "Credentials":
        """Returns a copy with the values of flags or environment variables. Empty arguments change nothing.

        A new certificate or token discards all existing fields except the CA certificates.

        Raises: OrchestraError.
        """
        if bool(certificate_file) != bool(key_file):
            raise UsageError("a client certificate and its key go together: name both")
        found = self._replace(authorities=read_text(authorities_file).encode()) if authorities_file else self
        if certificate_file:
            return Credentials(
                found.authorities, read_text(certificate_file).encode(), read_text(key_file).encode(), token
            )
        return Credentials(found.authorities, token=token) if token else found


NO_CREDENTIALS: Final = Credentials()


def read_text(path: str) -> str:
    """Reads a small text file. Raises: OrchestraError."""
    from orchestra.objects.syntax.encodings import decode_file

    try:
        with open(path, "rb") as file:
            data = file.read(_FILE_BYTES_MAX)
    except OSError as error:
        raise OrchestraError(f"cannot read {path}: {error.strerror}") from error
    return decode_file(data, path)


def credentials_of_context(context: Context) -> Credentials:
    """Returns the credentials in a context of the configuration file."""
    return Credentials(
        context.authorities, context.certificate, context.key, context.token, login_file=context.login_file
    )


def pod_file(name: str, environment: Mapping[str, str]) -> str:
    """Returns the text of one of this pod's ServiceAccount files, or "" outside of pods."""
    folder = environment.get(service_account_files.FOLDER_VARIABLE)
    return read_text(f"{folder}/{name}") if folder else ""


def find_server(environment: Mapping[str, str] = os.environ) -> str:
    """Returns the masters' addresses, for a client that is given none. Raises: OrchestraError."""
    config = load_config(environment)
    named = environment.get("ORCHESTRA_SERVER") or config.contexts.get(config.current, Context()).server
    # Orchestra adds a file with the masters' addresses to a pod's ServiceAccount files.
    return named or pod_file(service_account_files.SERVER, environment) or DEFAULT_SERVER


def find_credentials(
    target: str, environment: Mapping[str, str] = os.environ, config: Config | None = None
) -> Credentials:
    """Returns the credentials for the masters at the comma-separated `target`. Raises: OrchestraError."""
    if config is None:
        try:
            config = load_config(environment)
        except OrchestraError:
            if environment.get("ORCHESTRA_CONFIG"):
                raise
            # A system service may have inherited the HOME of a user whose files it cannot read. Continue with
            # an empty configuration.
            config = Config(path="")
    found = credentials_of_context(_context_for(target, config, environment)).for_server(target)
    folder = environment.get(service_account_files.FOLDER_VARIABLE)
    has_credentials = any(found)
    if folder and not has_credentials:
        authorities = pod_file(service_account_files.CA_FILE, environment).encode()
        found = Credentials(authorities, token_file=f"{folder}/{service_account_files.TOKEN}")
    names = ("CA_FILE", "CERT_FILE", "KEY_FILE", "TOKEN")
    return found.overridden(*(environment.get(f"ORCHESTRA_{name}", "") for name in names))


def _context_for(target: str, config: Config, environment: Mapping[str, str]) -> Context:
    """Returns a context that has one of the addresses in `target`, or else the current or an empty context.

    The current context may be for another cluster. Its token does not leak to a remote `target`, because
    `Credentials.tls` requires that server to have a certificate from the context's CA.
    """
    addresses = set(target.replace(" ", "").split(","))
    current = config.contexts.get(config.current, Context())
    for context in (current, *config.contexts.values()):
        if addresses.intersection((context.server or DEFAULT_SERVER).replace(" ", "").split(",")):
            return context
    # `orchestra up` starts a cluster on this machine without adding a context to the file. So loopback
    # addresses get no credentials, and not those of the current context, which may be for a remote cluster.
    is_local_cluster = all(map(is_loopback, addresses)) and not environment.get("ORCHESTRA_CONFIG")
    return Context() if is_local_cluster else current
