"""A client's credentials, and where it finds them: in the environment, in a context, or in its pod."""

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.rpc.metadata import AUTHORIZATION, impersonation_metadata
from orchestra.base import service_account_files
from orchestra.base.addresses import CLUSTER_TLS_NAME, is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.client.contexts import Config, Context, load_config

if TYPE_CHECKING:
    from orchestra.aio.rpc.contract import Tls

DEFAULT_SERVER: Final = "127.0.0.1:7070"
_FILE_BYTES_MAX: Final = 1 << 20


class Credentials(NamedTuple):
    """Without any, a client speaks plain text: to an open cluster, or as a master's owner on its machine.

    authorities, certificate, key: PEM. token_file: read for each call, since a pod's token is renewed.
    as_user, as_groups: act as another user.
    """

    authorities: bytes = b""
    certificate: bytes = b""
    key: bytes = b""
    token: str = ""
    token_file: str = ""
    as_user: str = ""
    as_groups: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return "Credentials(…)"

    def tls(self, address: str) -> "Tls | None":
        """None for plain text. Raises: UsageError, rather than send a secret in the clear."""
        if self.authorities:
            from orchestra.aio.rpc.contract import Tls

            return Tls(self.authorities, self.certificate, self.key, server_name=CLUSTER_TLS_NAME)
        if self.certificate or ((self.token or self.token_file) and not is_loopback(address)):
            raise UsageError(
                "credentials need the cluster's authority: set --certificate-authority or "
                "ORCHESTRA_CA_FILE to a file with the output of `orchestra cluster authority`"
            )
        return None

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """What to send with a call. Raises: OrchestraError."""
        token = (read_text(self.token_file) if self.token_file else self.token).strip()
        if not (token.isascii() and token.isprintable()):
            raise UsageError("the token is damaged: it has a line break, or letters that no token has")
        bearer = ((AUTHORIZATION, f"Bearer {token}"),) if token else ()
        return (
            bearer + impersonation_metadata(self.as_user, self.as_groups)
            if self.as_user or self.as_groups
            else bearer
        )

    def overridden(
        self, authorities_file: str, certificate_file: str, key_file: str, token: str
    ) -> "Credentials":
        """With what flags or variables name. Raises: OrchestraError."""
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
    """A small file, also as Windows saves it. Raises: OrchestraError."""
    try:
        with open(path, "rb") as file:
            data = file.read(_FILE_BYTES_MAX)
    except OSError as error:
        raise OrchestraError(f"cannot read {path}: {error.strerror}") from error
    return data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8", "replace").lstrip(
        "\ufeff"
    )


def of_context(context: Context) -> Credentials:
    """Its credentials."""
    return Credentials(context.authorities, context.certificate, context.key, context.token)


def pod_file(name: str, environment: Mapping[str, str]) -> str:
    """The text of a file of this pod's ServiceAccount; "" outside of pods."""
    folder = environment.get(service_account_files.FOLDER_VARIABLE)
    return read_text(f"{folder}/{name}") if folder else ""


def find_server(environment: Mapping[str, str] = os.environ) -> str:
    """The masters' addresses, for a client that is given none. Raises: OrchestraError."""
    config = load_config(environment)
    named = environment.get("ORCHESTRA_SERVER") or config.contexts.get(config.current, Context()).server
    return named or pod_file(service_account_files.SERVER, environment) or DEFAULT_SERVER


def find_credentials(
    target: str, environment: Mapping[str, str] = os.environ, config: Config | None = None
) -> Credentials:
    """The credentials for the masters at `target`. Raises: OrchestraError."""
    if config is None:
        try:
            config = load_config(environment)
        except OrchestraError:
            if environment.get("ORCHESTRA_CONFIG"):
                raise
            # A service may have the HOME of a user whose files it cannot read.
            config = Config("")
    found = of_context(_context_for(target, config, environment))
    if not any(found) and (folder := environment.get(service_account_files.FOLDER_VARIABLE)):
        authorities = pod_file(service_account_files.AUTHORITIES, environment).encode()
        found = Credentials(authorities, token_file=f"{folder}/{service_account_files.TOKEN}")
    names = ("CA_FILE", "CERT_FILE", "KEY_FILE", "TOKEN")
    return found.overridden(*(environment.get(f"ORCHESTRA_{name}", "") for name in names))


def _context_for(target: str, config: Config, environment: Mapping[str, str]) -> Context:
    """One with any of these addresses, or else the current one: its token goes only to its own cluster."""
    addresses = set(target.replace(" ", "").split(","))
    current = config.contexts.get(config.current, Context())
    for context in (current, *config.contexts.values()):
        if addresses.intersection((context.server or DEFAULT_SERVER).replace(" ", "").split(",")):
            return context
    # `orchestra up` has to work beside a context for a real cluster.
    is_own = all(map(is_loopback, addresses)) and not environment.get("ORCHESTRA_CONFIG")
    return Context() if is_own else current
