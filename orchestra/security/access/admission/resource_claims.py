"""The rights that Kubernetes requires for parts of a ResourceClaim's status, besides resourceclaims/status.

A scheduler needs resourceclaims/binding, and a driver resourceclaims/driver for its own name.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from orchestra.base.errors import Violation
from orchestra.objects.kinds import RESOURCE_CLAIM
from orchestra.objects.pods.placement import pinned_node
from orchestra.pb import core, resource
from orchestra.security.auth.model import Attributes, User, denial_message

_NODE_NAME_EXTRA: Final = "authentication.kubernetes.io/node-name"


class NeededRight(NamedTuple):
    """The caller needs one of `options`, or else the write has the `violation`."""

    options: list[Attributes]
    violation: Violation


def needed_rights(
    user: User, verb: str, new: resource.ResourceClaim, old: resource.ResourceClaim
) -> Iterator[NeededRight]:
    """Yields the further rights that a write of a claim's status needs. `verb` is update or patch."""
    group = RESOURCE_CLAIM.group
    plural = RESOURCE_CLAIM.plural

    def needed(options: list[Attributes], path: str, changed: str, verbs: str) -> NeededRight:
        right = f'resource="{plural}/{options[0].subresource}", verb="{verbs}"'
        why = f"Forbidden: changing {changed} requires {right} permission: {denial_message(user, options[0])}"
        return NeededRight(options, Violation(path, why, "FieldValueForbidden"))

    if new.status.allocation != old.status.allocation or new.status.reservedFor != old.status.reservedFor:
        binding = Attributes(verb, group, plural, subresource="binding")
        yield needed([binding], "status.allocation", "status.allocation or status.reservedFor", verb)
    node = pinned_node(
        core.NodeAffinity(requiredDuringSchedulingIgnoredDuringExecution=new.status.allocation.nodeSelector)
    )
    is_on_node = bool(node) and user.extras.get(_NODE_NAME_EXTRA) == [node]
    prefixes = ("associated-node:", "arbitrary-node:") if is_on_node else ("arbitrary-node:",)
    verbs = [prefix + verb for prefix in prefixes]
    for driver in _changed_drivers(new, old):
        options = [
            Attributes(each, group, plural, new.metadata.namespace, driver, "driver") for each in verbs
        ]
        yield needed(options, "status.devices", "status.devices", f"[{' '.join(verbs)}]")


def _changed_drivers(new: resource.ResourceClaim, old: resource.ResourceClaim) -> list[str]:
    """Returns the drivers whose reports a write changes. Deallocating a device needs no such right."""
    after, before = (
        {(each.driver, each.SerializeToString(deterministic=True)) for each in claim.status.devices}
        for claim in (new, old)
    )
    allocated = {result.driver for result in new.status.allocation.devices.results}
    return sorted(
        {driver for driver, _ in after - before} | ({driver for driver, _ in before - after} & allocated)
    )
