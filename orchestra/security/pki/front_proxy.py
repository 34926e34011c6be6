"""The front proxy's certificates, by which aggregated servers believe the masters about a caller.

They have an authority of their own, so that no user's certificate passes for the proxy. Its key follows from
that of the cluster's authority. So nothing is stored, and both are replaced and restored together.
"""

import hmac
from functools import lru_cache
from typing import Final

from orchestra.security.pki.certificates import issue, reproducible_authority
from orchestra.security.pki.keys import key_of_seed, load_private, new_key, public_key_of

_PURPOSE: Final = b"orchestra front proxy"


def _signer(cluster_key: bytes) -> bytes:
    secret = load_private(cluster_key).private_numbers().private_value.to_bytes(32)
    return key_of_seed(hmac.digest(secret, _PURPOSE, "sha256"))


@lru_cache(16)
def front_proxy_authority(cluster_key: bytes) -> bytes:
    """Returns the authority that belongs to one of the cluster's. Every master makes the same bytes."""
    return reproducible_authority(_signer(cluster_key))


@lru_cache(2)
def front_proxy_client(name: str, cluster_key: bytes) -> tuple[bytes, bytes]:
    """Returns a client's certificate under that authority, and its key, which only this process has."""
    key = new_key()
    return issue(name, public_key_of(key), _signer(cluster_key)), key
