"""Joins the Compose pods with the names in their Services, and finds the pods that a client knows by a name.

Any user can label a pod as a member of any network. So a name from another namespace counts only if the
client searches that namespace, or if the project is listed in the directory of a network (see
`compose/conversion/networks.py`), which takes the right to write there.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from orchestra.features.compose.networks.names import ServiceNames, is_name_service, names_in
from orchestra.features.compose.networks.pods import (
    BRIDGE,
    INTERNAL_LABEL,
    RUN_PREFIX,
    compose_pod_of,
    service_of,
)
from orchestra.features.compose.networks.separation import (
    Attachment,
    ProjectSettings,
    common_networks,
    project_settings,
)
from orchestra.objects.pods.start_order import NAMESPACE_LABEL, PROJECT_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.services.catalog import LocalComposePod, ServiceCatalog, ServiceKey

# A namespace, and the value of PROJECT_LABEL.
_ProjectKey = tuple[str, str]
_NO_NAMES: Final = ServiceNames()


class Member(NamedTuple):
    """A pod that has addresses."""

    pod: wire.ComposePod
    attachment: Attachment
    names: ServiceNames
    container_name: str

    def names_on(self, network: str) -> set[str]:
        return {
            self.container_name,
            self.pod.hostname,
            *self.names.names,
            *self.names.aliases.get(network, ()),
        }


class _Project(NamedTuple):
    settings: ProjectSettings
    # By `service_of`, and by the name of the headless Service.
    by_label: dict[str, ServiceNames]
    by_name: dict[str, ServiceNames]


def _container_name(pod: wire.ComposePod, names: ServiceNames, number: int) -> str:
    if pod.service.startswith(RUN_PREFIX):
        return pod.name
    is_numbered = names.replica_prefix and not pod.is_terminating
    return names.container_name or (f"{names.replica_prefix}-{number}" if is_numbered else pod.name)


def local_pod(pod: core.Pod, addresses: Sequence[str], namespaces: list[str]) -> LocalComposePod:
    """Describes a pod of this node that has addresses of its own."""
    summary = compose_pod_of(pod)
    summary.addresses[:] = addresses
    summary.shares_node_address = summary.is_stopped = False
    is_internal = INTERNAL_LABEL in pod.metadata.labels
    return LocalComposePod(summary, namespaces, pod.spec.containers[0].name, is_internal)


class ComposeDirectory:
    """Its indexes are built when they are first needed after a change."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self.pods = catalog.compose_pods
        self._catalog = catalog
        self.on_change: Callable[[], None] = lambda: None
        # The Services that have PROJECT_LABEL.
        self._services: dict[ServiceKey, core.Service] = {}
        # By namespace, and then by the value of PROJECT_LABEL.
        self._projects: dict[str, dict[str, _Project]] = {}
        # The projects that are listed in each namespace.
        self._listed: dict[str, set[_ProjectKey]] = {}
        self._members: list[Member] | None = None
        # By network, and then by name.
        self._names: dict[str, dict[str, list[Member]]] = {}
        self.pods.subscribers.append(self._changed)
        catalog.subscribe(self._service_changed)

    def _changed(self) -> None:
        self._members = None
        self._names = {}
        self.on_change()

    def _service_changed(self, key: ServiceKey) -> None:
        service = self._catalog.service(key)
        before = self._services.pop(key, None)
        if service is not None and PROJECT_LABEL in service.metadata.labels:
            self._services[key] = service
        # The catalog also reports changes of endpoints.
        if self._services.get(key) is not before:
            self._projects.pop(key[0], None)
            self._listed.pop(key[0], None)
            self._changed()

    def _project_of(self, pod: wire.ComposePod) -> _Project:
        projects = self._projects.setdefault(pod.namespace, {})
        if pod.project not in projects:
            headless = filter(is_name_service, self._catalog.services(pod.namespace))
            services = [each for each in headless if each.metadata.labels[PROJECT_LABEL] == pod.project]
            by_name = {each.metadata.name: names_in(each) for each in services}
            by_label = {service_of(each.metadata.labels): by_name[each.metadata.name] for each in services}
            project = _Project(project_settings(services), by_label, by_name)
            if not services:
                # Nothing would ever remove it from the cache.
                return project
            projects[pod.project] = project
        return projects[pod.project]

    def attachment_of(self, pod: wire.ComposePod) -> Attachment:
        return Attachment(pod.namespace, pod.project, frozenset(pod.networks), self._project_of(pod).settings)

    def members(self) -> list[Member]:
        if self._members is None:
            self._members = list(self._find_members())
        return self._members

    def _find_members(self) -> Iterator[Member]:
        # Replicas get the numbers that `orchestra compose ps` shows.
        counts = Counter[tuple[str, str, str, bool]]()
        for pod in sorted(self.pods.all(), key=lambda each: (each.has_failed, each.position, each.name)):
            key = (pod.namespace, pod.project, pod.service, pod.is_terminating)
            counts[key] += 1
            if not pod.addresses:
                continue
            names = self._project_of(pod).by_label.get(pod.service, _NO_NAMES)
            yield Member(pod, self.attachment_of(pod), names, _container_name(pod, names, counts[key]))

    def _named_on(self, network: str, name: str) -> list[Member]:
        if network not in self._names:
            index = self._names[network] = {}
            for member in self.members():
                if network in member.attachment.networks and not member.pod.is_stopped:
                    for each in member.names_on(network):
                        index.setdefault(each, []).append(member)
        return self._names[network].get(name, [])

    def _listed_in(self, namespace: str) -> set[_ProjectKey]:
        if namespace not in self._listed:
            entries = (each.metadata.labels for each in self._catalog.services(namespace))
            listed = {
                (labels[NAMESPACE_LABEL], labels[PROJECT_LABEL])
                for labels in entries
                if NAMESPACE_LABEL in labels and PROJECT_LABEL in labels
            }
            if not listed:
                return listed
            self._listed[namespace] = listed
        return self._listed[namespace]

    def _visible_networks(self, client: LocalComposePod, member: Member) -> frozenset[str]:
        project = (member.pod.namespace, member.pod.project)
        is_trusted = any(each == project[0] or project in self._listed_in(each) for each in client.namespaces)
        if not is_trusted:
            return frozenset()
        return common_networks(self.attachment_of(client.summary), member.attachment)

    def sees_all_services(self, client: LocalComposePod) -> bool:
        """Whether a client also resolves the Services of Compose projects, whatever their networks."""
        # Without a master's list of pods, only the Services lead to other nodes.
        is_list_missing = client.summary.uid not in self.pods.received
        return is_list_missing or self._project_of(client.summary).settings.sees_all_services

    def find(self, client: LocalComposePod, name: str) -> list[Member]:
        """Returns the pods that a client knows by a name in lower case.

        As in Docker, they are all on one network. One with a pod of the client's own project goes first.
        """
        own = client.summary
        project = self._project_of(own)
        links = project.by_label.get(own.service, project.by_name.get(client.container, _NO_NAMES)).links
        others: list[Member] = []
        for network in own.networks:
            short_names = (name, name.removesuffix(f".{network.lower()}"))
            wanted = [links[each] for each in short_names if each in links]
            if network != BRIDGE:
                wanted += short_names
            found = self._first_match(client, network, wanted)
            siblings = [
                each
                for each in found
                if (each.pod.namespace, each.pod.project) == (own.namespace, own.project)
            ]
            if siblings:
                return siblings if project.settings.sees_all_services else found
            others = others or found
        return others

    def _first_match(self, client: LocalComposePod, network: str, names: Sequence[str]) -> list[Member]:
        for name in names:
            named = self._named_on(network, name)
            if found := [each for each in named if network in self._visible_networks(client, each)]:
                return found
        return []

    def name_at(self, client: LocalComposePod, address: str) -> str:
        """Returns CONTAINER.NETWORK for the address of a pod that a client knows, or else ""."""
        for member in self.members():
            if address in member.pod.addresses and not member.pod.shares_node_address:
                networks = self._visible_networks(client, member) - {BRIDGE}
                return f"{member.container_name}.{min(networks)}" if networks else ""
        return ""
