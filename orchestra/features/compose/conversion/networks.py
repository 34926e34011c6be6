"""Converts the networks of a Compose project, and the names that its services have on them.

All pods of a cluster are in one network. Each pod has a label for each of its Compose networks, by which the
nodes separate the pods and answer their DNS queries; see `networks`. NetworkPolicies close
internal networks in both directions, and separate a project's services if the nodes are unknown.

Each Compose network also has a *directory*: a namespace that is in the `dnsConfig` of the network's pods.
If a network is external or has an explicit name, other projects may join it, so each member has an
ExternalName Service in the directory. For all other networks that namespace does not exist until one joins.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations

from orchestra.features.compose.conversion.container.abilities import require_current_nodes
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Group
from orchestra.features.compose.conversion.labels import dns_name, hashed_name, label_value, namespace_of
from orchestra.features.compose.conversion.services import PublishedPort, is_internal, names_of, set_aliases
from orchestra.features.compose.conversion.unapplied import refuse
from orchestra.features.compose.networks.names import ServiceNames, format_names, is_name_service
from orchestra.features.compose.networks.pods import BRIDGE, INTERNAL_LABEL, NETWORK_LABEL_PREFIX
from orchestra.features.compose.networks.separation import project_settings
from orchestra.features.compose.project import KeyPath
from orchestra.objects import intstr, kinds
from orchestra.objects.network.dns_aliases import COMPOSE_NAMES
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.pods.start_order import NAMESPACE_LABEL, PROJECT_LABEL
from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic.peers import DNS_LABELS, PROXY_LABELS, SYSTEM, VPN_LABELS
from orchestra.pb import core, meta, networking


def add_networks(
    context: Context, groups: Sequence[Group], published: Mapping[Group, Sequence[PublishedPort]]
) -> None:
    stored = [obj for obj in context.own_existing() if isinstance(obj, core.Service) and is_name_service(obj)]
    sees_all_services = project_settings(stored).sees_all_services
    for group in groups:
        headless, _ = context.objects[kinds.SERVICE.kind, context.namespace, group.name]
        names = _service_names(context, group)._replace(sees_all_services=sees_all_services)
        headless.metadata.annotations[COMPOSE_NAMES] = format_names(names)
        for name in _networks_of(context, group).values():
            group.template.metadata.labels[_network_label(name)] = "true"
        if is_internal(context, group) and _networks_of(context, group):
            group.template.metadata.labels[INTERNAL_LABEL] = "true"
            require_current_nodes(context, group.leader.path("networks"))
        if group.template.spec.dnsPolicy != "None":
            _add_search_domains(context, group)
        for key, name in shared_networks(context, group).items():
            _add_directory_entry(context, group, name, ("networks", key))
    # No policy applies to a pod in the host's network.
    subjects = [group for group in groups if not group.template.spec.hostNetwork]
    if not subjects:
        return
    path = _first_separating_key(context, subjects)
    nodes = context.target.nodes
    if nodes and all(map(why_no_policies, nodes)):
        # The scheduler would find no node for a pod that a policy selects.
        why = f"no node filters its pods' traffic: {why_no_policies(nodes[0])}"
        if path:
            refuse(context, path, why)
        else:
            context.warn(
                subjects[0].leader.path(), f"other projects can reach these containers, because {why}"
            )
        return
    _warn_of_open_node(context, subjects[0].leader.path())
    separates_by_policies = path is not None and _needs_ingress_policies(context)
    for group in subjects:
        if is_internal(context, group):
            _add_internal_policy(context, group)
        elif separates_by_policies:
            _add_separating_policy(context, group, published[group])


def _warn_of_open_node(context: Context, path: KeyPath) -> None:
    for node in context.target.nodes:
        if why := why_no_policies(node):
            name = node.metadata.name
            context.warn(path, f"the node {name} does not keep projects and their names apart: {why}")
            return


def _needs_ingress_policies(context: Context) -> bool:
    """Whether NetworkPolicies have to separate the project's services."""
    stored = [obj for obj in context.target.existing or () if isinstance(obj, networking.NetworkPolicy)]
    restricting = [obj for obj in stored if "Ingress" in obj.spec.policyTypes]
    if any(PROJECT_LABEL not in obj.metadata.labels for obj in restricting):
        # Policies add up. New ones would open what the user has closed, but existing ones may be all that
        # lets the services connect.
        separating = (obj for obj in restricting if "Egress" not in obj.spec.policyTypes)
        return any(context.owns(obj) and obj.spec.ingress for obj in separating)
    return not context.target.nodes


def _service_names(context: Context, group: Group) -> ServiceNames:
    leader = group.leader
    service = leader.service
    networks = {key: label_value(name) for key, name in _networks_of(context, group).items()}
    links = {}
    for link in service.get("links", ()):
        name = link.lower().partition(":")[0]
        links[f"{name}-1"] = links[f"{context.project.name}-{name}-1"] = name
    for link in (*service.get("links", ()), *service.get("external_links", ())):
        name, _, alias = link.lower().partition(":")
        links[alias or name] = name
    if service.get("external_links") and BRIDGE in networks.values():
        context.warn(
            leader.path("external_links"), "is not applied: give both services an `external` network"
        )
    aliases = {
        networks[key]: [alias.lower() for alias in attachment["aliases"]]
        for key, attachment in service.get("networks", {}).items()
        if key in networks and attachment and attachment.get("aliases")
    }
    return ServiceNames(
        names=[name.lower() for name in (leader.name, service.get("hostname")) if name],
        container_name=service.get("container_name", "").lower(),
        replica_prefix=f"{context.project.name}-{leader.name}".lower(),
        aliases=aliases,
        links=links,
        shared=[label_value(name) for name in shared_networks(context, group).values()],
    )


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
    return {mode: BRIDGE if mode == "default" else mode}


def shared_networks(context: Context, group: Group) -> dict[str, str]:
    """Returns those of a pod's networks that do not belong to the project alone, like `_networks_of`."""
    return {
        key: name
        for key, name in _networks_of(context, group).items()
        if name not in (BRIDGE, f"{context.project.name}_{key}")
    }


def _network_label(name: str) -> str:
    return NETWORK_LABEL_PREFIX + label_value(name)


def _directory(network_name: str) -> str:
    return dns_name(f"network-{network_name}")


def _add_search_domains(context: Context, group: Group) -> None:
    namespaces = [_directory(name) for name in _networks_of(context, group).values() if name != BRIDGE]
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


def _first_separating_key(context: Context, groups: Sequence[Group]) -> KeyPath | None:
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


def _new_policy(context: Context, group: Group, *types: str) -> networking.NetworkPolicySpec:
    policy = networking.NetworkPolicy(metadata=context.metadata(group.name, group.label))
    policy.spec.podSelector.matchLabels.update(context.labels(group.label))
    policy.spec.policyTypes.extend(types)
    context.add(policy, group.leader.path("networks"))
    return policy.spec


def _add_internal_policy(context: Context, group: Group) -> None:
    """Lets a pod talk only to the project's containers on its networks."""
    spec = _new_policy(context, group, "Ingress", "Egress")
    peers = []
    for name in _networks_of(context, group).values():
        member = {_network_label(name): "true"}
        peers.append(_peer(context.namespace, context.labels() | member))
        # Any user can label a pod, but only an administrator a namespace.
        guests = _peer(None, member)
        guests.namespaceSelector.matchLabels.update(member)
        peers.append(guests)
    if not peers:
        return
    for key, name in shared_networks(context, group).items():
        command = f"orchestra label namespace NAME {_network_label(name)}=true"
        context.info(("networks", key, "internal"), f"another project can use it only after `{command}`")
    spec.egress.add(to=[*peers, _peer(SYSTEM, DNS_LABELS)])
    if not _is_closed_by_user(context, group):
        # The VPN admits only those who have the right to this very service.
        peers.append(_peer(SYSTEM, VPN_LABELS))
        if any(member.extension.routes for member in group.members):
            peers.append(_peer(SYSTEM, PROXY_LABELS))
        # `from` is a keyword in Python.
        getattr(spec.ingress.add(), "from").extend(peers)


def _is_closed_by_user(context: Context, group: Group) -> bool:
    """Whether the user's policies alone decide who reaches a pod. A further rule would only open it."""
    stored = context.existing(kinds.NETWORK_POLICY, group.name)
    if stored is not None and stored.spec.ingress:
        return False
    labels = {**group.template.metadata.labels, **context.labels(group.label)}
    return any(
        isinstance(obj, networking.NetworkPolicy)
        and PROJECT_LABEL not in obj.metadata.labels
        and "Ingress" in obj.spec.policyTypes
        and selector_from(obj.spec.podSelector).matches(labels)
        for obj in context.target.existing or ()
    )


def _add_separating_policy(context: Context, group: Group, published: Sequence[PublishedPort]) -> None:
    spec = _new_policy(context, group, "Ingress")
    # The members of a network may be in any namespace, since other projects can join it.
    peers = [_peer(None, {_network_label(name): "true"}) for name in _networks_of(context, group).values()]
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
