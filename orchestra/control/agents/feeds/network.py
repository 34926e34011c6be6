"""Sends every agent the cluster's address ranges and DNS settings, and each node's address and pod ranges.

An agent needs them to route traffic to the pods of other nodes.
"""

from collections.abc import Callable, Hashable
from typing import Final

from orchestra.control.agents.delivery.rounds import Rounds
from orchestra.control.agents.delivery.shared_table import ALL_PODS, ALWAYS_NEW
from orchestra.control.agents.sessions import SessionTable
from orchestra.informers import Informers, latest
from orchestra.objects.exposure import policy
from orchestra.objects.exposure.entrances import proxy_socket_words
from orchestra.objects.exposure.nodes import place_of
from orchestra.objects.kinds import CONFIG_MAP, NODE, SERVICE_CIDR
from orchestra.objects.network.dns_service import DNS_CONFIG_MAPS
from orchestra.objects.network.ranges import ENCRYPTION, KUBERNETES, ranges_of, service_networks
from orchestra.objects.network.sites import ALL, DEFAULT_SITE, SITE_LABEL, SITES, is_public
from orchestra.objects.pods.isolation import IDS_LABEL
from orchestra.objects.pods.network import (
    HOST,
    NETWORK_LABEL,
    NO_RANGE,
    POD_NETWORK,
    VXLAN,
    ZONE_LABEL,
    gives_pods_addresses,
    has_host_namespace,
)
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# The key of the cluster's ranges.
_CLUSTER: Final = "cluster network"
# Kubernetes' cluster autoscaler puts this taint on a node that it removes.
_SCALED_DOWN_TAINT: Final = "ToBeDeletedByClusterAutoscaler"
_EXCLUDED_LABEL: Final = "node.kubernetes.io/exclude-from-external-load-balancers"
_ENCRYPTIONS: Final = {SITES: agent.ClusterNetwork.ENCRYPTION_SITES, ALL: agent.ClusterNetwork.ENCRYPTION_ALL}


def _key(node: str) -> Hashable:
    return "node network", node


def _encode_update(obj: agent.OrderedObject, *, removed: bool = False) -> bytes:
    return agent.Orders(orders=[agent.Order(object=obj, removed=removed)]).SerializeToString()


def answers_probes(node: core.Node) -> bool:
    """Whether a node should answer the test packets with which other nodes check the path to its pods.

    That requires that its pods get their own IP addresses.
    """
    conditions = {each.type: each for each in node.status.conditions}
    is_ready = "Ready" in conditions and conditions["Ready"].status == "True"
    return is_ready and gives_pods_addresses(node)


def _address_of(node: core.Node) -> str:
    return next((each.address for each in node.status.addresses if each.type == "InternalIP"), "")


def address_without_cidrs(node: core.Node | None) -> str:
    """Returns the address of a node that asks for no pod CIDRs or can get none, and "" for any other."""
    if node is None or node.spec.podCIDRs:
        return ""
    # A node that is just joining does not count, or each join would cause two updates for all agents.
    is_refused = any(
        each.type == POD_NETWORK and not each.message.endswith(NO_RANGE) for each in node.status.conditions
    )
    return _address_of(node) if is_refused or node.metadata.labels.get(NETWORK_LABEL) == HOST else ""


def _network_of(node: core.Node, site: str, why_no_cidrs: str = "") -> agent.OrderedObject:
    labels = node.metadata.labels
    network = agent.NodeNetwork(
        name=node.metadata.name,
        address=_address_of(node),
        pod_cidrs=node.spec.podCIDRs,
        # The agent sets this label to the kind of network that it can give to pods.
        vxlan=labels.get(NETWORK_LABEL) == VXLAN,
        zone=labels.get(ZONE_LABEL, ""),
        why_no_cidrs=why_no_cidrs,
        # `is_awake` tells the other nodes to treat a test packet that this node does not answer as a fault.
        is_awake=answers_probes(node),
        # Only an agent that does not run as root sets IDS_LABEL. On its node, a userspace program receives
        # the VXLAN packets instead of the kernel.
        is_rootless=IDS_LABEL in labels and labels.get(NETWORK_LABEL) == VXLAN,
        # Load balancers should send no new connections to a node that is about to be deleted.
        is_leaving=node.metadata.HasField("deletionTimestamp")
        or any(taint.key == _SCALED_DOWN_TAINT for taint in node.spec.taints),
        has_host_namespace=has_host_namespace(node),
        site=site,
        is_excluded_from_load_balancers=_EXCLUDED_LABEL in labels,
        proxy_sockets=proxy_socket_words(node),
    )
    place = place_of(node, is_alone=False)
    if place.sites != {site or DEFAULT_SITE}:
        network.site_names.extend(sorted(place.sites))
    network.joined_seconds = place.joined_seconds
    network.public_address = place.public_address if place.is_public else ""
    for each in node.status.addresses:
        if each.type == "ExternalIP" and not is_public(each.address):
            network.own_address = each.address
            network.created_seconds = node.metadata.creationTimestamp.seconds
    return agent.OrderedObject(node_network=network)


class NetworkFeed:
    """Turns changes of Nodes, ServiceCIDRs and ConfigMaps into updates, and sends those with new content.

    A node's own ranges also go directly to its agent, because its pods cannot start until it has them.
    """

    def __init__(self, informers: Informers, sessions: SessionTable, rounds: Rounds) -> None:
        self._cidrs = informers.of(SERVICE_CIDR)
        # Returns the site that the masters have chosen for a node without the label, or "".
        self.chosen_site: Callable[[core.Node], str] = lambda node: ""
        self._nodes = informers.of(NODE)
        self._config_maps = informers.of(CONFIG_MAP)
        self._sessions = sessions
        self.informers = (self._cidrs, self._nodes, self._config_maps)
        self._rounds = rounds

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe."""
        return [
            self._cidrs.subscribe(lambda old, new: self._send_cluster_network()),
            self._nodes.subscribe(self._node_changed),
            self._config_maps.subscribe(self._config_map_changed),
        ]

    def snapshot(self, node: str) -> dict[Hashable, bytes]:
        """Returns the update about its own node for a newly connected agent, if the node has pod CIDRs."""
        update = self._rounds.table.latest_update(_key(node))
        return {_key(node): update} if update else {}

    def explain_wait(self, name: str, why: str) -> None:
        """Sends a node's agent the reason why the node has no pod CIDRs yet, if that reason is new."""
        node = self._nodes.get("", name)
        session = self._sessions.get(name)
        if (
            node is not None
            and session is not None
            and not node.spec.podCIDRs
            and why != session.why_no_cidrs
        ):
            session.why_no_cidrs = why
            session.outbox.push(_key(name), _encode_update(_network_of(node, self._site_of(node), why)))

    def _site_of(self, node: core.Node) -> str:
        """Returns a node's site. While traffic is encrypted, the removal of the label must not expose it."""
        label = node.metadata.labels.get(SITE_LABEL, "")
        default = None if label else self._cidrs.get("", KUBERNETES)
        if default is not None and default.metadata.annotations.get(ENCRYPTION) in _ENCRYPTIONS:
            return self.chosen_site(node)
        return label

    def _config_map_changed(self, old: core.ConfigMap | None, new: core.ConfigMap | None) -> None:
        metadata = latest(old, new).metadata
        if (metadata.namespace, metadata.name) in DNS_CONFIG_MAPS:
            self._send_cluster_network()

    def _send_cluster_network(self) -> None:
        # The ServiceCIDR named "kubernetes" also has the cluster's pod ranges and domain, in annotations.
        if (default := self._cidrs.get("", KUBERNETES)) is not None:
            ranges = ranges_of(default)
            stored = default.metadata.annotations
            network = agent.ClusterNetwork(
                pod_cidrs=map(str, ranges.pods),
                service_cidrs=map(str, service_networks(self._cidrs.list())),
                domain=ranges.domain,
                load_balancer_pool=ranges.pool,
                encryption=_ENCRYPTIONS.get(ranges.encryption, agent.ClusterNetwork.ENCRYPTION_OFF),
                exposure_policy=(f"{name}={stored[name]}" for name in policy.ANNOTATIONS if name in stored),
                nodes_without_cidrs=sorted(set(map(address_without_cidrs, self._nodes.list())) - {""}),
            )
            self._add_dns_files(network)
            update = _encode_update(agent.OrderedObject(cluster_network=network))
            # An agent that reconnects gets this update every time, and no later update of a pod reaches an
            # agent before it.
            self._rounds.put(_CLUSTER, update, revision=ALWAYS_NEW, precedes=ALL_PODS)

    def _add_dns_files(self, network: agent.ClusterNetwork) -> None:
        config_maps = list(filter(None, (self._config_maps.get(*key) for key in DNS_CONFIG_MAPS)))
        if not config_maps:
            return
        from orchestra.objects.network.custom_dns import files_of

        for file in files_of(config_maps):
            network.dns_files.add(config_map=file.config_map, key=file.key, text=file.text)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        if address_without_cidrs(old) != address_without_cidrs(new):
            self._send_cluster_network()
        if new is not None and new.spec.podCIDRs:
            update = _encode_update(_network_of(new, self._site_of(new)))
            has_changed = self._rounds.put(_key(name), update, int(new.metadata.resourceVersion))
        else:
            update = _encode_update(
                agent.OrderedObject(node_network=agent.NodeNetwork(name=name)), removed=True
            )
            has_changed = self._rounds.remove(_key(name), update)
        session = self._sessions.get(name)
        if has_changed and session is not None:
            session.outbox.push(_key(name), update)
