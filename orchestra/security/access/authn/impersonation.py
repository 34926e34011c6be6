"""Parses the impersonation headers of a call, as Kubernetes defines them.

A client sets them for `--as`. A master also sets them when it forwards a user's call to the leader. This
module does not check that the caller may impersonate; the guard does.
"""

from typing import Final
from urllib.parse import unquote

from orchestra.aio.rpc.contract import Metadata
from orchestra.aio.rpc.metadata import IMPERSONATE_EXTRA, IMPERSONATE_GROUP, IMPERSONATE_UID, IMPERSONATE_USER
from orchestra.base.errors import BadRequest
from orchestra.objects.names import dns_label, dns_subdomain
from orchestra.security.auth.model import (
    ANONYMOUS,
    AUTHENTICATED,
    SERVICE_ACCOUNT_PREFIX,
    UNAUTHENTICATED,
    Attributes,
    User,
    service_account_user,
)

_GROUP: Final = "authentication.k8s.io"
_EXTRAS_MAX: Final = 64


def parse_impersonation(metadata: Metadata) -> tuple[User | None, tuple[Attributes, ...]]:
    """Returns the impersonated user, or None, and the permissions that this needs. Raises: BadRequest."""
    headers = [(key, unquote(value)) for key, value in metadata if key.startswith("impersonate-")]
    if not headers:
        return None, ()
    name, uid = (dict(headers).get(key, "") for key in (IMPERSONATE_USER, IMPERSONATE_UID))
    groups = [value for key, value in headers if key == IMPERSONATE_GROUP]
    extra = tuple(
        (unquote(key.removeprefix(IMPERSONATE_EXTRA)), value)
        for key, value in headers
        if key.startswith(IMPERSONATE_EXTRA)
    )
    if not name:
        if groups or uid or extra:
            what = "a group" if groups else "a uid or with extras"
            raise BadRequest(f"a call that acts as {what} has to name a user too: add --as")
        return None, ()
    if len(extra) > _EXTRAS_MAX or not all(key for key, _ in extra):
        raise BadRequest(f"a call acts with at most {_EXTRAS_MAX} extras, and each has a key")
    permissions = [
        *(Attributes("impersonate", "", "groups", name=group) for group in groups),
        *(
            Attributes("impersonate", _GROUP, "userextras", name=value, subresource=key)
            for key, value in extra
        ),
    ]
    if uid:
        permissions.append(Attributes("impersonate", _GROUP, "uids", name=uid))
    namespace, _, account = name.removeprefix(SERVICE_ACCOUNT_PREFIX).partition(":")
    if name.startswith(SERVICE_ACCOUNT_PREFIX) and not dns_label(namespace) and not dns_subdomain(account):
        user_permission = Attributes("impersonate", "", "serviceaccounts", namespace, account)
        groups = groups or list(service_account_user(namespace, account).groups)
    else:
        user_permission = Attributes("impersonate", "", "users", name=name)
    # As in Kubernetes, add the group system:unauthenticated or system:authenticated.
    groups.append(UNAUTHENTICATED if name == ANONYMOUS or UNAUTHENTICATED in groups else AUTHENTICATED)
    return User(name, tuple(dict.fromkeys(groups)), uid, extra), (user_permission, *permissions)
