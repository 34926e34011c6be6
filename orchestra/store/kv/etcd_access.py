"""TLS and login settings for masters that keep their data in an external etcd cluster.

This module is outside the `etcd` package so that parsing the command line does not import gRPC.
"""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class EtcdAccess:
    """Credentials for an etcd cluster."""

    # Whether etcd's members use TLS.
    tls: bool = False
    # The CA certificates that sign the members' certificates, as PEM. If empty, the default roots are used.
    authorities: bytes = b""
    # The client's certificate and private key, as PEM. Empty if it has none.
    certificate: bytes = b""
    key: bytes = field(default=b"", repr=False)
    # Empty if etcd's user authentication is not used.
    user: str = ""
    password: str = field(default="", repr=False)


# No TLS and no login.
OPEN_ACCESS = EtcdAccess()
