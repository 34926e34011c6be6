"""The cluster's Services and EndpointSlices, as this node knows them. Pure."""

from collections.abc import Callable, Collection

from orchestra.objects.workloads.scale_to_zero import wakes
from orchestra.pb import core, discovery
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL, is_asleep
from orchestra_agent.network.services.serialization import decode_services, encode_services

# (namespace, name)
ServiceKey = tuple[str, str]


class ServiceCatalog:
    """The node's one copy of all Services, from which the kernel's rules, the proxy and DNS are made."""

    def __init__(self) -> None:
        self._services: dict[str, dict[str, core.Service]] = {}
        # The slices, by the key of their Service and then by their own name.
        self._slices: dict[ServiceKey, dict[str, discovery.EndpointSlice]] = {}
        self._service_of_slice: dict[ServiceKey, ServiceKey] = {}
        self._subscribers: list[Callable[[ServiceKey], object]] = []
        # True while the objects come from this node's disk and no master has confirmed them.
        self.offline = False

    def subscribe(self, changed: Callable[[ServiceKey], object]) -> None:
        """Calls `changed` for each Service there is, and after each change of a Service or its slices."""
        self._subscribers.append(changed)
        for key in self.service_keys():
            changed(key)

    def service_keys(self) -> list[ServiceKey]:
        """Returns the namespace and name of every Service."""
        return [(namespace, name) for namespace, names in self._services.items() for name in names]

    def service(self, key: ServiceKey) -> core.Service | None:
        """Returns a Service, or None if there is none with this key."""
        return self._services.get(key[0], {}).get(key[1])

    def services(self, namespace: str) -> Collection[core.Service]:
        """The Services of a namespace."""
        return self._services.get(namespace, {}).values()

    def slices(self, key: ServiceKey) -> Collection[discovery.EndpointSlice]:
        """The slices of a Service."""
        return self._slices.get(key, {}).values()

    def scales_to_zero(self, key: ServiceKey) -> bool:
        """Whether a Service's pods may sleep, whether they run now or not."""
        return self.service(key) is not None and wakes(self.slices(key))

    def is_asleep(self, key: ServiceKey) -> bool:
        """Whether a Service wakes and has no ready endpoint on any node, so that connections are held."""
        return self.service(key) is not None and is_asleep(self.slices(key))

    def set_service(self, service: core.Service) -> None:
        """Adds or replaces a Service, and tells the subscribers."""
        meta = service.metadata
        self._services.setdefault(meta.namespace, {})[meta.name] = service
        self._tell((meta.namespace, meta.name))

    def remove_service(self, namespace: str, name: str) -> None:
        """Removes a Service, and tells the subscribers."""
        names = self._services.get(namespace, {})
        if names.pop(name, None) is not None:
            if not names:
                del self._services[namespace]
            self._tell((namespace, name))

    def set_slice(self, found: discovery.EndpointSlice) -> None:
        """Adds or replaces an EndpointSlice, and tells the subscribers."""
        meta = found.metadata
        own = (meta.namespace, meta.name)
        key = (meta.namespace, meta.labels.get(SERVICE_NAME_LABEL, ""))
        if self._service_of_slice.get(own, key) != key:
            self.remove_slice(*own)
        self._service_of_slice[own] = key
        self._slices.setdefault(key, {})[own[1]] = found
        self._tell(key)

    def remove_slice(self, namespace: str, name: str) -> None:
        """Removes an EndpointSlice, and tells the subscribers."""
        key = self._service_of_slice.pop((namespace, name), None)
        if key is not None:
            del self._slices[key][name]
            if not self._slices[key]:
                del self._slices[key]
            self._tell(key)

    def keep_only(self, services: Collection[ServiceKey], slices: Collection[ServiceKey]) -> None:
        """Removes all objects but these, and ends `offline`. Call it once a master has sent a full list."""
        was_offline, self.offline = self.offline, False
        for key in self.service_keys():
            if key not in services:
                self.remove_service(*key)
            elif was_offline:
                self._tell(key)
        for key in [key for key in self._service_of_slice if key not in slices]:
            self.remove_slice(*key)

    def dump(self) -> bytes:
        """Encodes the Services and their slices, so that the next agent can `load` them."""
        keys = sorted(self.service_keys())
        slices = [slice_ for key in keys for slice_ in self.slices(key)]
        return encode_services([self._services[namespace][name] for namespace, name in keys], slices)

    def load(self, content: bytes) -> None:
        """Loads what an earlier agent has stored, to serve until a master sends objects.

        Raises: ValueError.
        """
        services, slices = decode_services(content)
        self.offline = True
        for service in services:
            self.set_service(service)
        for slice_ in slices:
            self.set_slice(slice_)

    def _tell(self, key: ServiceKey) -> None:
        for changed in self._subscribers:
            changed(key)
