"""What a connection needs to authenticate a master and itself."""

from typing import TYPE_CHECKING, NamedTuple, Protocol

from orchestra.base.addresses import CLUSTER_TLS_NAME

if TYPE_CHECKING:
    from orchestra.aio.rpc.contract import Tls


class Authentication(Protocol):
    """The part of `Credentials` that a connection uses."""

    def tls(self, address: str) -> "Tls | None":
        """Returns the TLS settings for an address, or None for plain text."""
        ...

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """Returns the gRPC metadata of the next call."""
        ...


class Anonymous(NamedTuple):
    """Presents no identity. It uses TLS if it has CA certificates, as PEM."""

    authorities: bytes = b""

    def tls(self, address: str) -> "Tls | None":
        return cluster_tls(self.authorities, is_anonymous=True) if self.authorities else None

    def metadata(self) -> tuple[tuple[str, str], ...]:
        return ()


def cluster_tls(
    authorities: bytes, certificate: bytes = b"", key: bytes = b"", *, is_anonymous: bool = False
) -> "Tls":
    """Returns the TLS settings for calling any master of a cluster."""
    from orchestra.aio.rpc.contract import Tls

    # Every master's certificate has this fixed DNS name, because its address may change.
    return Tls(authorities, certificate, key, server_name=CLUSTER_TLS_NAME, prefers_local=is_anonymous)
