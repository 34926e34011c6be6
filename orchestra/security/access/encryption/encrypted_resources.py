"""Decides which resources are encrypted at rest: Secrets, and those added by `orchestra cluster encrypt`.

The added resources are listed in the Trust record. A resource is named as PLURAL.GROUP, such as
`deployments.apps`, and `*.GROUP` means all resources of a group.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects import names
from orchestra.objects.kinds import KINDS, PERSISTENT_VOLUME, REGISTRY, SECRET
from orchestra.pb import trust_v1_pb2 as pb

# The limit for added resources. If a backup is restored without its encryption keys, the unreadable objects
# of all encrypted resources are deleted in one transaction, whose number of operations is limited.
RESOURCES_MAX: Final = 100

_BUILT_IN: Final = {kind.resource: kind for kind in KINDS}


def prefixes(trust: pb.Trust) -> tuple[bytes, ...]:
    """Returns the prefixes of the store keys whose values are encrypted. No prefix begins with another."""
    candidates = {_prefix(each) for each in (SECRET.resource, *trust.encrypted)}
    return tuple(sorted(each for each in candidates if not each.startswith(tuple(candidates - {each}))))


def _prefix(resource: str) -> bytes:
    if resource in _BUILT_IN:
        return _BUILT_IN[resource].prefix.encode()
    plural, _, group = resource.partition(".")
    group_prefix = f"{REGISTRY}{group}/"
    return (group_prefix if plural == "*" else f"{group_prefix}{plural}/").encode()


def add_resources(trust: pb.Trust, resources: Iterable[str]) -> None:
    """Adds resources, as PLURAL.GROUP, to the Trust record. Raises: BadRequest.

    A custom resource may be added before its CustomResourceDefinition exists.
    """
    for resource in resources:
        _validate(resource)
        if resource not in (SECRET.resource, *trust.encrypted):
            if len(trust.encrypted) >= RESOURCES_MAX:
                raise BadRequest(f"{RESOURCES_MAX} resources are encrypted, which is the limit: name *.GROUP")
            trust.encrypted.append(resource)


def _validate(resource: str) -> None:
    plural, _, group = resource.partition(".")
    if resource == PERSISTENT_VOLUME.resource:
        # Verifying a backup reads the PersistentVolume objects in it, and does not decrypt anything.
        raise BadRequest(f"{resource} cannot be encrypted: backups read them without the keys")
    if plural == "*" and any(kind.group == group for kind in KINDS):
        raise BadRequest(f'"{resource}" stands for built-in resources: name each of them')
    is_custom = (
        "." in group
        and not names.dns_subdomain(group)
        and (plural == "*" or not names.dns_1035_label(plural))
    )
    if not is_custom and resource not in _BUILT_IN:
        raise BadRequest(
            f'"{resource[:320]}" is not the full name of a resource, such as configmaps, deployments.apps, '
            "widgets.example.com or *.example.com"
        )
