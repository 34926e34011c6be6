"""Reads the objects that `orchestra can-reach` needs, and records which of them the user may not read.

If the user may not read some object, the command still answers: it either says that the result is unknown, or
adds a caveat to the result.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import Any

from orchestra.base.errors import ApiError, Forbidden, NotFound
from orchestra.cli.session import Session
from orchestra.features.compose.networks.names import is_name_service
from orchestra.features.compose.networks.pods import networks_in
from orchestra.features.compose.networks.separation import Attachment, project_settings
from orchestra.objects.kinds import ENDPOINTS, NAMESPACE, NETWORK_POLICY, NODE, SERVICE, Kind, ObjectT
from orchestra.objects.network.cluster_ips import KUBERNETES_SERVICE_KEY
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.strategies.namespace import NAME_LABEL
from orchestra.objects.traffic.api_access import ApiServer, api_servers
from orchestra.objects.traffic.peers import VPN_ENDPOINT, TrafficEndpoint
from orchestra.pb import core, meta, networking


class ReachabilityReader:
    """The objects that one `can-reach` command has read, and the notes for its answer."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.nodes: dict[str, core.Node] = {}
        self.policies: list[networking.NetworkPolicy] = []
        self.namespaces: list[core.Namespace] = []
        # The addresses and ports of the API servers, to recognize a connection to the Kubernetes API.
        self.api_servers: frozenset[ApiServer] = frozenset()
        # The namespaces whose NetworkPolicies the user may not list.
        self.hidden_policies: set[str] = set()
        # The namespaces whose labels are unknown, because the Namespace could not be read.
        self.hidden_labels: set[str] = set()
        self._compose_services: list[core.Service] = []
        # The caveats to print with the answer, as an ordered set.
        self.notes: dict[str, None] = {}
        # The objects that `list_all_namespaces` has returned, by kind, so that each kind is listed only once.
        self._lists: dict[Kind, list[Any]] = {}

    def note(self, sentence: str) -> None:
        """Adds a sentence to the answer."""
        self.notes[sentence] = None

    async def read_nodes(self) -> None:
        """Reads the nodes, if the user may."""
        with suppress(Forbidden):
            self.nodes = {each.metadata.name: each for each in (await self.session.client.list(NODE)).items}

    async def read_api_servers(self) -> None:
        """Reads the endpoints of the `kubernetes` Service, if the user may."""
        with suppress(Forbidden, NotFound):
            self.api_servers = api_servers(await self.session.client.get(ENDPOINTS, *KUBERNETES_SERVICE_KEY))

    async def vpn_client(self, address: str = "") -> TrafficEndpoint | None:
        """Returns the end for the VPN's client with an address, or with "" for any client.

        The result is None if the address is not in the clients' range, or if that range is unknown.
        """
        try:
            status = await self.session.client.vpn.gateway()
        except ApiError as error:
            if not address:
                self.note(f"The addresses of the VPN's clients are unknown: {error.message}.")
            return None
        ranges = [each for each in map(ip_network, status.source_cidrs) if each.num_addresses > 1]
        if address and not any(ip_address(address) in each for each in ranges):
            return None
        # The first host address is the gateway's own.
        addresses = (address,) if address else tuple(str(each[2]) for each in ranges)
        return replace(VPN_ENDPOINT, node=status.gateway.node, addresses=addresses)

    async def list_all_namespaces(self, kind: Kind[ObjectT]) -> list[ObjectT]:
        """Lists pods or Services across all namespaces, or only in the session's if that is forbidden."""
        if kind not in self._lists:
            try:
                self._lists[kind] = list((await self.session.client.list(kind, namespace="")).items)
            except Forbidden:
                self._lists[kind] = []
                with suppress(Forbidden):
                    self._lists[kind] += (await self.session.client.list(kind, self.session.namespace)).items
                self.note(
                    "You may not list other namespaces' pods and services, which an address may belong to."
                )
        return self._lists[kind]

    async def read_policies(self, namespaces: Iterable[str]) -> None:
        """Reads the policies of some namespaces."""
        for name in sorted(namespaces):
            try:
                self.policies += (await self.session.client.list(NETWORK_POLICY, name)).items
            except Forbidden:
                self.hidden_policies.add(name)

    async def read_compose_services(self, ends: Iterable[TrafficEndpoint]) -> None:
        """Reads the headless Services of the Compose projects of some pods, as far as the user may."""
        for name in sorted({end.namespace for end in ends if PROJECT_LABEL in end.labels}):
            with suppress(Forbidden):
                found = await self.session.client.list(SERVICE, name, labels=PROJECT_LABEL)
                self._compose_services += filter(is_name_service, found.items)

    def compose_attachment(self, end: TrafficEndpoint) -> Attachment | None:
        """Returns the Compose networks of a pod, or None if it belongs to no project."""
        project = end.labels.get(PROJECT_LABEL)
        if project is None:
            return None
        services = [
            each
            for each in self._compose_services
            if (each.metadata.namespace, each.metadata.labels[PROJECT_LABEL]) == (end.namespace, project)
        ]
        return Attachment(
            end.namespace, project, frozenset(networks_in(end.labels)), project_settings(services)
        )

    async def read_namespaces(self, names: Iterable[str]) -> None:
        """Reads some namespaces. One that cannot be read gets only the standard label with its name."""
        for name in sorted(names):
            try:
                self.namespaces.append(await self.session.client.get(NAMESPACE, namespace="", name=name))
            except (Forbidden, NotFound):
                self.hidden_labels.add(name)
                known = meta.ObjectMeta(name=name, labels={NAME_LABEL: name})
                self.namespaces.append(core.Namespace(metadata=known))
