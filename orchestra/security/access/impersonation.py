"""Calls that act as another user: `--as`, and a master that forwards a call to the leader."""

from urllib.parse import unquote

from orchestra.aio.rpc.contract import Metadata
from orchestra.aio.rpc.metadata import IMPERSONATE_GROUP, IMPERSONATE_USER
from orchestra.base.errors import BadRequest
from orchestra.security.auth.model import (
    AUTHENTICATED,
    SERVICE_ACCOUNT_PREFIX,
    Attributes,
    User,
    service_account_user,
)


def impersonated(metadata: Metadata) -> tuple[User | None, tuple[Attributes, ...]]:
    """The user that a call asks to act as, and the rights that this takes. Raises: BadRequest."""
    name = unquote(dict(metadata).get(IMPERSONATE_USER, ""))
    groups = [unquote(value) for key, value in metadata if key == IMPERSONATE_GROUP]
    if not name:
        if groups:
            raise BadRequest("a call that acts as a group has to name a user too: add --as")
        return None, ()
    rights = [Attributes("impersonate", "", "groups", name=group) for group in groups]
    namespace, _, account = name.removeprefix(SERVICE_ACCOUNT_PREFIX).partition(":")
    if name.startswith(SERVICE_ACCOUNT_PREFIX) and namespace and account:
        right = Attributes("impersonate", "", "serviceaccounts", namespace, account)
        groups = groups or list(service_account_user(namespace, account).groups)
    else:
        right = Attributes("impersonate", "", "users", name=name)
    return User(name, tuple(dict.fromkeys((*groups, AUTHENTICATED)))), (right, *rights)
