"""Reads the leader's caches, and builds the list of openings for a caller or for the overview."""

from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Final

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.features.diagnosis.control.exposure.hosts import host_openings
from orchestra.features.diagnosis.control.exposure.own_ports import Listeners, network_openings, own_openings
from orchestra.features.diagnosis.control.exposure.ports import host_port_openings, service_openings
from orchestra.features.diagnosis.control.exposure.reach import Nodes
from orchestra.features.diagnosis.control.permissions import CallerPermissions, listing
from orchestra.features.diagnosis.control.sources import InsightSources, MastersInfo
from orchestra.objects import kinds
from orchestra.objects.components import component_of
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.entrances import ProxyEntrances, Socket, proxy_socket_words, relaying_sockets
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.kinds import Kind
from orchestra.objects.network.gateways import GROUP as GATEWAY_GROUP
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks
from orchestra.objects.pods.network import opens_pod_ports
from orchestra.objects.pods.static_pods import PROXY, RELAY, mirrored_hash
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.workloads.applications import ObjectName, application_of_pod
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import Attributes

OPENINGS_MAX: Final = 10_000
_KINDS: Final = (kinds.NODE, kinds.SERVICE_CIDR, kinds.SERVICE, kinds.ENDPOINT_SLICE, kinds.POD)
# The openings of any other built-in kind come from pods.
_LISTED_KINDS: Final[Mapping[str, Kind]] = {"Ingress": kinds.INGRESS, "Service": kinds.SERVICE}


async def list_exposure(sources: InsightSources, masters: MastersInfo) -> pb.ExposureResponse:
    """Returns the openings whose objects the current caller may list. Raises: ApiError."""
    await CALLER.get().require(listing(kinds.NODE))
    survey = await _Survey.of(sources, masters)
    permissions = CallerPermissions()
    response = pb.ExposureResponse(notes=survey.notes())
    async for opening in survey.openings():
        if not await _may_see(permissions, opening):
            continue
        if len(response.openings) < OPENINGS_MAX:
            response.openings.append(opening)
        else:
            response.more_openings += 1
    response.hidden.extend(permissions.hidden)
    for name, node in survey.nodes.classes.items():
        response.nodes.add(name=name, public_address=node.place.public_address.value)
    policy = survey.nodes.policy
    if policy is not None:
        response.trusted_networks.extend(map(str, policy.trusted_networks))
        response.routed_networks.extend(map(str, policy.routed_networks))
        response.inherited_sites.extend(sorted(policy.inherited_sites))
    return response


async def inherited_openings(sources: InsightSources, masters: MastersInfo) -> list[pb.Opening]:
    """Returns what is open only since an upgrade, in all namespaces."""
    survey = await _Survey.of(sources, masters)
    return [each async for each in survey.openings() if each.inherited_at]


async def _may_see(permissions: CallerPermissions, opening: pb.Opening) -> bool:
    if not opening.namespace:
        return True
    ref = opening.ref
    if ref.group == GATEWAY_GROUP:
        everywhere = Attributes("list", ref.group, f"{ref.kind.lower()}s")
    else:
        everywhere = listing(_LISTED_KINDS.get(ref.kind, kinds.POD))
    # The first question has one answer for all namespaces.
    return await permissions.has(everywhere) or await permissions.has(
        everywhere._replace(namespace=opening.namespace)
    )


def _by_port(pairs: Iterable[tuple[str, int]]) -> dict[int, set[str]]:
    nodes: dict[int, set[str]] = {}
    for node, port in pairs:
        if port:
            nodes.setdefault(port, set()).add(node)
    return nodes


class _Survey:
    """One pass over the caches."""

    def __init__(self, sources: InsightSources, masters: MastersInfo) -> None:
        self._hub = sources.hub
        self._vpn_gateways = sources.vpn_gateways
        self._informers = sources.hub.informers
        self._masters = masters
        self._edge = sources.edge()
        self._default = self._informers.of(kinds.SERVICE_CIDR).get("", KUBERNETES)
        self._node_objects = self._informers.of(kinds.NODE).list()
        self.nodes = Nodes(self._node_objects, stored_policy(self._default))

    @classmethod
    async def of(cls, sources: InsightSources, masters: MastersInfo) -> "_Survey":
        revision = sources.hub.objects.store.revision
        for kind in _KINDS:
            informer = sources.hub.informers.of(kind)
            await informer.synced.wait()
            # The list reflects what the caller has just written.
            await informer.catch_up(revision)
        return cls(sources, masters)

    def notes(self) -> list[str]:
        """Returns what the openings do not show."""
        shared = sorted(it.metadata.name for it in self._node_objects if opens_pod_ports(it))
        note = "Pods at {} use the machine's network, and any port at which they listen may be open there."
        return [note.format(abbreviate_names(shared))] if shared else []

    async def openings(self) -> AsyncIterator[pb.Opening]:
        """Yields the host names, the applications' ports, the cluster's own ports, and the ranges."""
        if self._edge is not None:
            fronts = self._front_ports()
            async for source in iterate_time_sliced(self._edge.table.all_routes()):
                for opening in host_openings(source, fronts, self.nodes):
                    yield opening
        slices = self._informers.of(kinds.ENDPOINT_SLICE)
        slices.add_index(BY_SERVICE, service_of)
        services = sorted(self._informers.of(kinds.SERVICE).list(), key=ObjectName.of)
        entrances = self._entrances(services)
        async for service in iterate_time_sliced(services):
            if defaults.keys_of_service(service):
                own = slices.by_index(BY_SERVICE, f"{service.metadata.namespace}/{service.metadata.name}")
                for opening in service_openings(service, own, self.nodes, entrances):
                    yield opening
        async for owner, pods in iterate_time_sliced(sorted((await self._pods_with_host_ports()).items())):
            for opening in host_port_openings(owner, pods, self.nodes):
                yield opening
        for opening in (*own_openings(self._listeners(services), self.nodes), *self._networks()):
            yield opening

    def _entrances(self, services: Iterable[core.Service]) -> ProxyEntrances:
        nodes = (
            (*(each.address for each in node.status.addresses), *proxy_socket_words(node))
            for node in self._node_objects
        )
        found = ProxyEntrances.of_nodes(
            nodes, service_networks(self._informers.of(kinds.SERVICE_CIDR).list())
        )
        return found._replace(relaying=frozenset[Socket]().union(*map(relaying_sockets, services)))

    def _front_ports(self) -> dict[str, dict[str, int]]:
        assert self._edge is not None
        ports: dict[str, dict[str, int]] = {}
        for node, name, port in self._edge.proxies.listening():
            ports.setdefault(name, {})[node] = port
        return ports

    async def _pods_with_host_ports(self) -> dict[ObjectName, list[core.Pod]]:
        found: dict[ObjectName, list[core.Pod]] = {}
        async for pod in iterate_time_sliced(self._informers.of(kinds.POD).list()):
            is_running = pod.spec.nodeName and pod.status.phase not in ("Succeeded", "Failed")
            is_proxy = mirrored_hash(pod) and pod.metadata.name.startswith((f"{PROXY}-", f"{RELAY}-"))
            if is_running and not is_proxy and any(defaults.host_ports(pod.spec)):
                found.setdefault(application_of_pod(pod, self._informers.find), []).append(pod)
        return found

    def _listeners(self, services: Iterable[core.Service]) -> Listeners:
        listening = () if self._edge is None else self._edge.proxies.listening()
        kubelets = (
            (it.metadata.name, it.status.daemonEndpoints.kubeletEndpoint.Port) for it in self._node_objects
        )
        return Listeners(
            masters=self._masters.members(),
            proxies=_by_port((node, port) for node, _, port in listening),
            kubelets=_by_port(kubelets),
            image_servers=_by_port(self._hub.image_peers.ports.items()),
            mesh_members=[each.name for each in self._hub.sites.mesh_members()],
            vpn_gateways=self._vpn_gateways(),
            monitored=list(dict.fromkeys(filter(None, map(component_of, services)))),
        )

    def _networks(self) -> Iterable[pb.Opening]:
        if self._default is not None:
            yield from network_openings("pods", ranges_of(self._default).pods, self.nodes)
        cluster_ips = service_networks(self._informers.of(kinds.SERVICE_CIDR).list())
        yield from network_openings("cluster IPs", cluster_ips, self.nodes)
