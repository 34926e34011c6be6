"""TLS and login settings for connecting to an etcd cluster.

Apart from etcd/, so that reading flags loads no gRPC.
"""

from dataclasses import field

from orchestra.base.records import dataclass


@dataclass(frozen=True, slots=True)
class EtcdAccess:
    """Credentials for an etcd cluster.

    tls: whether the members speak TLS. authorities: PEM of the CAs that sign their certificates (empty:
    gRPC's default roots). certificate, key: PEM of the client's own (empty: none). user: empty without etcd
    users.
    """

    tls: bool = False
    authorities: bytes = b""
    certificate: bytes = b""
    key: bytes = field(default=b"", repr=False)
    user: str = ""
    password: str = field(default="", repr=False)


OPEN_ACCESS = EtcdAccess()
