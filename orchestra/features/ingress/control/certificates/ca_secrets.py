"""Reads, and creates at first use, two Secrets in kube-system that are needed to issue HTTPS certificates.

One holds a CA that the code calls the *home authority*, since it is meant for home networks. Orchestra uses
it to sign certificates for Ingresses and Gateways with private host names, such as those under .lan or
.home.arpa. The other Secret holds the key of the cluster's ACME account.
"""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import API_SERVER, writing_as
from orchestra.base.errors import AlreadyExists, BadRequest, NotFound
from orchestra.features.ingress.control.certificates import local_ca
from orchestra.features.ingress.model.https import AUTHORITY_SECRET
from orchestra.objects.kinds import SECRET
from orchestra.objects.network.private_hosts import PRIVATE_DOMAINS
from orchestra.pb import core, meta
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE
from orchestra.security.pki.keys import load_private, new_key

ACCOUNT_SECRET: Final = "orchestra-acme-account"


class HomeAuthority(NamedTuple):
    """The cluster's CA for private host names."""

    # The root certificate and its private key, as PEM.
    root: bytes
    key: bytes
    # The domains under which the CA may issue certificates, from the root's X.509 name constraints.
    domains: list[str]


async def _get_or_create(
    objects: ObjectStore, name: str, make: Callable[[], Mapping[str, bytes]]
) -> core.Secret:
    """Returns a Secret, and creates it first if it is missing. Concurrent callers all get the same one."""
    try:
        return await objects.get(SECRET, SYSTEM_NAMESPACE, name)
    except NotFound:
        secret = core.Secret(metadata=meta.ObjectMeta(name=name, namespace=SYSTEM_NAMESPACE), data=make())
        # Admission webhooks and policies see the user system:apiserver as the author of this write.
        try:
            with writing_as(API_SERVER):
                return await objects.create(secret)
        except AlreadyExists:
            return await objects.get(SECRET, SYSTEM_NAMESPACE, name)


def _damaged_error(name: str, error: BadRequest) -> BadRequest:
    return BadRequest(
        f"the Secret {SYSTEM_NAMESPACE}/{name} is damaged ({error.message}): restore or delete it"
    )


async def home_authority(objects: ObjectStore) -> HomeAuthority:
    """Returns the home authority, which the first call creates. Raises: ApiError."""

    def make() -> dict[str, bytes]:
        key = new_key()
        return {"tls.crt": local_ca.root_certificate(key, PRIVATE_DOMAINS), "tls.key": key}

    data = (await _get_or_create(objects, AUTHORITY_SECRET, make)).data
    root = data.get("tls.crt", b"")
    key = data.get("tls.key", b"")
    try:
        # `permitted_domains` also checks that the root certificate was created for this key.
        return HomeAuthority(root, key, local_ca.permitted_domains(root, key))
    except BadRequest as error:
        raise _damaged_error(AUTHORITY_SECRET, error) from None


async def account_key(objects: ObjectStore) -> bytes:
    """Returns the key of the cluster's ACME account, which the first call creates. Raises: ApiError."""
    secret = await _get_or_create(objects, ACCOUNT_SECRET, lambda: {"tls.key": new_key()})
    key = secret.data.get("tls.key", b"")
    try:
        load_private(key)
    except BadRequest as error:
        raise _damaged_error(ACCOUNT_SECRET, error) from None
    return key
