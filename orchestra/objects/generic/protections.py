"""The protections that nodes enforce, each with the oldest release whose agent does so.

An older agent ignores what it does not know. So an object cannot gain a protection while such an agent is
part of the cluster. Add a row for each protection that a release begins to enforce, and remove it once
OLDEST_PEER enforces it.
"""

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from orchestra.base.versions import Release, release_of
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.nodes import place_of
from orchestra.objects.exposure.scopes import LONE, SCOPE_ANNOTATION, ScopeRecord
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE, Default
from orchestra.objects.generic.exposed import has_hosts, keys_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.isolation import RUNTIME_HANDLERS
from orchestra.objects.pods.network import POLICIES_ENFORCED
from orchestra.pb import core, networking
from orchestra.pb import node as node_api


class Protection(NamedTuple):
    # The subject of a sentence.
    name: str
    since: Release
    is_used_by: Callable[[ApiObject], bool]
    # Whether it depends on this node.
    concerns: Callable[[core.Node], bool] = lambda node: True


def _private_name_scopes(obj: ApiObject) -> set[str]:
    """Returns the scopes of the host names that are private by default."""
    annotations = obj.metadata.annotations
    if not has_hosts(obj) or annotations.get(EXPOSURE):
        return set()
    record = ScopeRecord.parse(annotations.get(SCOPE_ANNOTATION, ""))
    hosts = keys_of(obj) - {defaults.ANY_HOST}
    return {record.scope_of(host) for host in hosts if defaults.of_host(host) is Default.NEVER}


def _opens_hand_written_endpoints(obj: ApiObject) -> bool:
    is_private = obj.metadata.annotations.get(EXPOSURE) == PRIVATE
    return isinstance(obj, core.Service) and bool(keys_of(obj)) and not (obj.spec.selector or is_private)


def _is_policy(obj: ApiObject) -> bool:
    return isinstance(obj, networking.NetworkPolicy)


def _is_public(node: core.Node) -> bool:
    return place_of(node, is_alone=False).is_public


def _cannot_filter(node: core.Node) -> bool:
    return any(each.type == POLICIES_ENFORCED and each.status == "False" for each in node.status.conditions)


PROTECTIONS: Final = (
    Protection("a NetworkPolicy", (0, 8), _is_policy, _cannot_filter),
    Protection("a private host name", (0, 8), lambda obj: LONE in _private_name_scopes(obj), _is_public),
    Protection(
        "the privacy of host names behind hand-written endpoints",
        (0, 8),
        _opens_hand_written_endpoints,
        _is_public,
    ),
    Protection(
        "the handler of a RuntimeClass",
        (0, 8),
        lambda obj: isinstance(obj, node_api.RuntimeClass) and obj.handler not in RUNTIME_HANDLERS,
    ),
)


def gained_protections(obj: ApiObject, old: ApiObject | None) -> list[Protection]:
    return [
        each for each in PROTECTIONS if each.is_used_by(obj) and (old is None or not each.is_used_by(old))
    ]


def ignoring_nodes(protection: Protection, nodes: Iterable[core.Node]) -> list[str]:
    return [
        node.metadata.name
        for node in nodes
        if release_of(node.status.nodeInfo.kubeletVersion) < protection.since and protection.concerns(node)
    ]
