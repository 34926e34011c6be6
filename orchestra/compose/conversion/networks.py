"""Converts the networks of a Compose project to NetworkPolicies, and shares names between projects.

All pods of a cluster are in one network. Each pod has a label for each of its Compose networks, and policies
separate the pods by those labels. A project whose services all may reach each other gets no policies.

Each Compose network also has a *directory*: a namespace that is in the DNS search list of the network's pods.
If a network is external or has an explicit name, other projects may join it, so each member has an
ExternalName Service in the directory. For all other networks that namespace does not exist until one joins.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Final

from orchestra.compose.conversion.context import Context
from orchestra.compose.conversion.groups import Group
from orchestra.compose.conversion.labels import (
    NAMESPACE_LABEL,
    dns_name,
    hashed_name,
    label_value,
    namespace_of,
)
from orchestra.compose.conversion.services import PublishedPort, is_internal, names_of, set_aliases
from orchestra.compose.project import KeyPath
from orchestra.objects import intstr
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.traffic.peers import DNS_LABELS, PROXY_LABELS, SYSTEM, VPN_LABELS
from orchestra.pb import core, meta, networking

# The prefix of a pod's label for each of its networks. The rest is the network's name in Docker.
NETWORK_LABEL_PREFIX: Final = "compose-network.orchestra.dev/"
# The network of `network_mode: bridge`, which is Docker's default network.
_BRIDGE: Final = "bridge"


def add_networks(
    context: Context, groups: Sequence[Group], published: Mapping[Group, Sequence[PublishedPort]]
) -> None:
    for group in groups:
        for name in _networks_of(context, group).values():
            group.template.metadata.labels[_network_label(name)] = "true"
        if group.template.spec.dnsPolicy != "None":
            _add_search_domains(context, group)
        for key, name in shared_networks(context, group).items():
            _add_directory_entry(context, group, name, ("networks", key))
    # No policy applies to a pod in the host's network.
    subjects = [group for group in groups if not group.template.spec.hostNetwork]
    path = _reason_for_policies(context, subjects)
    if path is None:
        return
    problems = [why_no_policies(node) for node in context.target.nodes]
    if problems and all(problems):
        # The scheduler would find no node for a pod that a policy selects.
        context.warn(
            path, f"the networks are not separated, because no node enforces NetworkPolicies: {problems[0]}"
        )
        return
    for group in subjects:
        _add_policy(context, group, published[group])


def _networks_of(context: Context, group: Group) -> dict[str, str]:
    """Returns Docker's name for each of a pod's networks, by the network's key in the file."""
    service = group.leader.service
    mode = service.get("network_mode")
    if mode is None:
        definitions = context.project.model.get("networks", {})
        return {
            key: definitions.get(key, {}).get("name", f"{context.project.name}_{key}")
            for key in service.get("networks") or ["default"]
        }
    if mode in ("host", "none") or ":" in mode:
        return {}
    # Docker takes any other mode as the name of an existing network.
    return {mode: _BRIDGE if mode == "default" else mode}


def shared_networks(context: Context, group: Group) -> dict[str, str]:
    """Returns those of a pod's networks that do not belong to the project alone, like `_networks_of`."""
    return {
        key: name
        for key, name in _networks_of(context, group).items()
        if name not in (_BRIDGE, f"{context.project.name}_{key}")
    }


def _network_label(name: str) -> str:
    return NETWORK_LABEL_PREFIX + label_value(name)


def _directory(network_name: str) -> str:
    return dns_name(f"network-{network_name}")


def _add_search_domains(context: Context, group: Group) -> None:
    namespaces = [_directory(name) for name in _networks_of(context, group).values() if name != _BRIDGE]
    # A project does not know that others have joined its network PROJECT_KEY, and lists nothing in the
    # directory. So those others search the project's own namespace.
    for name in shared_networks(context, group).values():
        if "_" in name:
            namespaces.append(namespace_of(name.rpartition("_")[0]))
    domains = [f"{namespace}.svc.{context.target.cluster_domain}" for namespace in dict.fromkeys(namespaces)]
    if domains:
        searches = group.template.spec.dnsConfig.searches
        searches[:] = [*domains, *searches]


def _add_directory_entry(context: Context, group: Group, network_name: str, path: KeyPath) -> None:
    directory = _directory(network_name)
    context.add(core.Namespace(metadata=meta.ObjectMeta(name=directory)), path)
    identity = f"{context.namespace} {context.project.name} {group.name}"
    service = core.Service(metadata=context.metadata(hashed_name(group.name, identity), group.label))
    service.metadata.namespace = directory
    service.metadata.labels[NAMESPACE_LABEL] = context.namespace
    service.spec.type = "ExternalName"
    service.spec.externalName = f"{group.name}.{context.namespace}.svc.{context.target.cluster_domain}"
    set_aliases(context, service, group, names_of(context, group))
    context.add(service, path)


def _reason_for_policies(context: Context, groups: Sequence[Group]) -> KeyPath | None:
    """Returns a key that separates a pod from another pod or from the outside, or None if there is none."""

    def path_of(group: Group) -> KeyPath:
        return group.leader.path("network_mode" if "network_mode" in group.leader.service else "networks")

    for group in groups:
        if is_internal(context, group):
            return path_of(group)
    networks = {group: set(_networks_of(context, group).values()) for group in groups}
    for one, other in combinations(groups, 2):
        if networks[one].isdisjoint(networks[other]):
            return path_of(other)
    # The services of an inactive profile may still run, and need to stay separated from these.
    if context.project.disabled_services and groups:
        has_policies = any(isinstance(obj, networking.NetworkPolicy) for obj in context.own_existing())
        return path_of(groups[0]) if has_policies else None
    return None


def _peer(namespace: str | None, labels: Mapping[str, str]) -> networking.NetworkPolicyPeer:
    """Returns a peer for the pods with these labels in one namespace, or in all if that is None."""
    peer = networking.NetworkPolicyPeer()
    peer.namespaceSelector.SetInParent()
    if namespace is not None:
        peer.namespaceSelector.matchLabels["kubernetes.io/metadata.name"] = namespace
    peer.podSelector.matchLabels.update(labels)
    return peer


def _add_policy(context: Context, group: Group, published: Sequence[PublishedPort]) -> None:
    policy = networking.NetworkPolicy(metadata=context.metadata(group.name, group.label))
    spec = policy.spec
    spec.podSelector.matchLabels.update(context.labels(group.label))
    spec.policyTypes.append("Ingress")
    # The members of a network may be in any namespace, since other projects can join it.
    peers = [_peer(None, {_network_label(name): "true"}) for name in _networks_of(context, group).values()]
    if peers:
        # `from` is a keyword in Python.
        getattr(spec.ingress.add(), "from").extend(
            [*peers, _peer(SYSTEM, PROXY_LABELS), _peer(SYSTEM, VPN_LABELS)]
        )
    if published:
        rule = spec.ingress.add()
        for protocol, target in sorted({(port.protocol, port.target) for port in published}):
            last = rule.ports[-1] if rule.ports else None
            if (
                last is not None
                and last.protocol == protocol
                and (last.endPort or last.port.intVal) == target - 1
            ):
                last.endPort = target
            else:
                rule.ports.add(protocol=protocol, port=intstr.of(target))
    if is_internal(context, group):
        spec.policyTypes.append("Egress")
        if peers:
            spec.egress.add(to=[*peers, _peer(SYSTEM, DNS_LABELS)])
    context.add(policy, group.leader.path("networks"))
