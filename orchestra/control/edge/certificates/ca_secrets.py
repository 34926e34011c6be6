"""The Secrets in kube-system that hold the cluster's authority and the key of its ACME account."""

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from orchestra.base.errors import AlreadyExists, BadRequest, NotFound
from orchestra.objects.kinds import SECRET
from orchestra.objects.network.https import AUTHORITY_SECRET, HOME_DOMAINS
from orchestra.pb import core, meta
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE
from orchestra.security.pki import local_ca
from orchestra.security.pki.keys import load_private, new_key
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.authors import API_SERVER, writing_as

ACCOUNT_SECRET: Final = "orchestra-acme-account"


class HomeAuthority(NamedTuple):
    """The cluster's authority for names at home."""

    root: bytes
    key: bytes
    # The root's name constraints.
    domains: list[str]


async def _kept(objects: ObjectStore, name: str, make: Callable[[], Mapping[str, bytes]]) -> core.Secret:
    """Reads a Secret, which it creates first if it is missing. Of two masters that do, one wins."""
    try:
        return await objects.get(SECRET, SYSTEM_NAMESPACE, name)
    except NotFound:
        made = core.Secret(metadata=meta.ObjectMeta(name=name, namespace=SYSTEM_NAMESPACE), data=make())
        try:
            with writing_as(API_SERVER):
                return await objects.create(made)
        except AlreadyExists:
            return await objects.get(SECRET, SYSTEM_NAMESPACE, name)


def _damaged(name: str, error: BadRequest) -> BadRequest:
    return BadRequest(
        f"the Secret {SYSTEM_NAMESPACE}/{name} is damaged ({error.message}): restore or delete it"
    )


async def home_authority(objects: ObjectStore) -> HomeAuthority:
    """The authority, which the first call makes. Raises: ApiError."""

    def make() -> dict[str, bytes]:
        key = new_key()
        return {"tls.crt": local_ca.root_certificate(key, HOME_DOMAINS), "tls.key": key}

    data = (await _kept(objects, AUTHORITY_SECRET, make)).data
    root = data.get("tls.crt", b"")
    key = data.get("tls.key", b"")
    try:
        return HomeAuthority(root, key, local_ca.permitted_domains(root, key))
    except BadRequest as error:
        raise _damaged(AUTHORITY_SECRET, error) from None


async def account_key(objects: ObjectStore) -> bytes:
    """The key of the cluster's ACME account, which the first call makes. Raises: ApiError."""
    secret = await _kept(objects, ACCOUNT_SECRET, lambda: {"tls.key": new_key()})
    key = secret.data.get("tls.key", b"")
    try:
        load_private(key)
    except BadRequest as error:
        raise _damaged(ACCOUNT_SECRET, error) from None
    return key
