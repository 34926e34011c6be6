"""Creates the front proxy certificates of Kubernetes' aggregation layer.

A master passes requests on to aggregated API servers, and names the caller in HTTP headers. Such a server
trusts those headers only from a client with a front proxy certificate. These certificates have their own
certificate authority (CA), so that no user's certificate is accepted as one.

That CA's key is derived from `cluster_key`, the private key of the cluster's CA. So nothing extra is stored,
and both CAs are rotated and restored together. Private keys are P-256 keys in PEM.
"""

import hmac
from functools import lru_cache
from typing import Final

from orchestra.security.pki.certificates import issue_certificate, reproducible_authority
from orchestra.security.pki.keys import key_from_seed, load_private, new_key, public_key_of

_PURPOSE: Final = b"orchestra front proxy"


def _authority_key(cluster_key: bytes) -> bytes:
    """Derives the private key of the front proxy's CA."""
    secret = load_private(cluster_key).private_numbers().private_value.to_bytes(32)
    return key_from_seed(hmac.digest(secret, _PURPOSE, "sha256"))


@lru_cache(16)
def front_proxy_authority(cluster_key: bytes) -> bytes:
    """Returns the certificate of the front proxy's CA. Every master computes the same bytes."""
    return reproducible_authority(_authority_key(cluster_key))


@lru_cache(2)
def front_proxy_client(name: str, cluster_key: bytes) -> tuple[bytes, bytes]:
    """Returns a front proxy client certificate for `name`, and its new key, which only this process has."""
    key = new_key()
    return issue_certificate(name, public_key_of(key), _authority_key(cluster_key)), key
