"""Derives from RBAC roles which Services a user's VPN clients may reach.

A client may connect to a Service if its owner may `create` the Service's subresource `proxy`. The verb `get`
would not do: roles that may read everything have it, and a TCP connection is not limited to reading.
"""

from collections.abc import Iterable
from typing import NamedTuple

from orchestra.pb import rbac
from orchestra.security.auth.model import Attributes
from orchestra.security.auth.rules import allows


class ServiceGrant(NamedTuple):
    """The permission to connect to some Services."""

    # "" for all namespaces.
    namespace: str
    # One of a rule's resourceNames, or "" for all Services.
    resource_name: str


ALL_SERVICES = ServiceGrant("", "")


def granted_names(rules: Iterable[rbac.PolicyRule]) -> frozenset[str]:
    """Returns the resourceNames of the Services to which a role grants access. "" stands for all."""
    names: set[str] = set()
    for rule in rules:
        any_name = rule.resourceNames[0] if rule.resourceNames else ""
        if allows((rule,), Attributes("create", "", "services", name=any_name, subresource="proxy")):
            if not rule.resourceNames:
                return frozenset(("",))
            # An empty item of resourceNames names no Service.
            names.update(filter(None, rule.resourceNames))
    return frozenset(names)


def simplified(grants: set[ServiceGrant]) -> frozenset[ServiceGrant]:
    """Drops each grant that a grant of all Services, or of a whole namespace, already includes."""
    if ALL_SERVICES in grants:
        return frozenset((ALL_SERVICES,))
    return frozenset(
        each for each in grants if not each.resource_name or ServiceGrant(each.namespace, "") not in grants
    )
