"""Which resources the store holds encrypted: Secrets, and the further ones of `cluster encrypt`. Pure."""

from collections.abc import Iterable
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects import names
from orchestra.objects.kinds import KINDS, PERSISTENT_VOLUME, REGISTRY, SECRET
from orchestra.pb import trust_v1_pb2 as pb

# A restore without keys deletes all of them in one transaction.
RESOURCES_MAX: Final = 100

_BUILT_IN: Final = {kind.resource: kind for kind in KINDS}


def prefixes(trust: pb.Trust) -> tuple[bytes, ...]:
    """The prefixes of all keys whose values are to be encrypted. None begins with another."""
    found = {_prefix(each) for each in (SECRET.resource, *trust.encrypted)}
    return tuple(sorted(each for each in found if not each.startswith(tuple(found - {each}))))


def _prefix(resource: str) -> bytes:
    if resource in _BUILT_IN:
        return _BUILT_IN[resource].prefix.encode()
    plural, _, group = resource.partition(".")
    return f"{REGISTRY}{group}/{'' if plural == '*' else f'{plural}/'}".encode()


def add_resources(trust: pb.Trust, resources: Iterable[str]) -> None:
    """Adds resources by their full names. A custom one need not be defined yet. Raises: BadRequest."""
    for resource in resources:
        _check(resource)
        if resource not in (SECRET.resource, *trust.encrypted):
            if len(trust.encrypted) >= RESOURCES_MAX:
                raise BadRequest(f"{RESOURCES_MAX} resources are encrypted, which is the limit: name *.GROUP")
            trust.encrypted.append(resource)


def _check(resource: str) -> None:
    plural, _, group = resource.partition(".")
    if resource == PERSISTENT_VOLUME.resource:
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
