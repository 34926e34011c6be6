"""The agent's in-memory cache of all Services and EndpointSlices, and of the pods of Compose projects.

The agent also saves the Services to disk, so that they keep working when the agent starts while no master is
reachable.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from orchestra.objects.workloads.scale_to_zero import service_may_sleep
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.network.exposure.state import ExposureState
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL, is_asleep
from orchestra_agent.network.services.serialization import decode_services, encode_services

# The namespace and name of a Service. EndpointSlices are identified in the same way.
ServiceKey = tuple[str, str]
SliceKey = tuple[str, str]
_Slices = Collection[discovery.EndpointSlice]


class EncodedService(NamedTuple):
    service: bytes
    slices: list[bytes]


class LocalComposePod(NamedTuple):
    summary: wire.ComposePod
    # The result of `searched_namespaces`.
    namespaces: Sequence[str]
    # The name of its first container, which is also that of its service's headless Service.
    container: str
    # Whether it has only internal networks.
    is_internal: bool = False


class ComposePods:
    """Holds the leader's list of the cluster's Compose pods, and this node's own Compose pods.

    They are not saved on disk. Until a master has answered, a restarted agent knows only its own.
    """

    def __init__(self) -> None:
        # By uid.
        self.received: dict[str, wire.ComposePod] = {}
        # This node's pods that have addresses of their own, by their primary address.
        self.local: dict[str, LocalComposePod] = {}
        # Whether a master has sent a complete snapshot since the agent started.
        self.is_synced = False
        self.subscribers: list[Callable[[], None]] = []
        # The uids so far in a session's snapshot, or None after its end.
        self._listed: set[str] | None = None

    def start_list(self) -> None:
        """Prepares for the snapshot with which a new session begins."""
        self._listed = set()

    def handle(self, orders: wire.Orders) -> None:
        updates = [each for each in orders.orders if each.object.HasField("compose_pod")]
        for update in updates:
            uid = update.object.compose_pod.uid
            if update.removed:
                self.received.pop(uid, None)
                continue
            # A copy, because a reference to a part of a batch keeps the whole batch in memory.
            self.received[uid] = wire.ComposePod.FromString(update.object.compose_pod.SerializeToString())
            if self._listed is not None:
                self._listed.add(uid)
        if orders.synced:
            if self._listed is not None and not orders.resumed:
                self.received = {uid: pod for uid, pod in self.received.items() if uid in self._listed}
            self._listed = None
            self.is_synced = True
        if updates or orders.synced:
            self._notify()

    def update(
        self,
        changed: Mapping[str, wire.ComposePod],
        removed: Collection[str],
        local: Mapping[str, LocalComposePod],
    ) -> None:
        """Follows the agent's list, in netd. `local` is complete."""
        self.received.update(changed)
        for uid in removed:
            del self.received[uid]
        self.local = dict(local)
        self._notify()

    def add_local(self, pod: LocalComposePod) -> None:
        self.local[pod.summary.addresses[0]] = pod
        self._notify()

    def remove_local(self, address: str) -> None:
        if self.local.pop(address, None) is not None:
            self._notify()

    def _notify(self) -> None:
        for on_change in self.subscribers:
            on_change()

    def all(self) -> Iterator[wire.ComposePod]:
        """Yields each pod. The node knows the addresses of its own pods earlier than the leader does."""
        local = {each.summary.uid: each.summary for each in self.local.values()}
        for uid, pod in (local | self.received).items():
            has_lost_address = bool(pod.addresses) and pod.addresses[0] in self.local
            if uid not in local and not has_lost_address:
                yield pod
                continue
            corrected = wire.ComposePod()
            corrected.CopyFrom(pod)
            corrected.addresses[:] = local[uid].addresses if uid in local else ()
            yield corrected


class ServiceCatalog:
    """Stores Services and their EndpointSlices, and notifies subscribers of each change."""

    def __init__(self) -> None:
        # The Services, by namespace and then by name.
        self._services: dict[str, dict[str, core.Service]] = {}
        # The slices, by the key of their Service and then by their own name. The Service need not exist.
        # They are kept encoded, because a decoded slice takes about eight times the memory.
        self._slices: dict[ServiceKey, dict[str, bytes]] = {}
        # The decoded slices of the Service that was read last, by their encoding. After a change, several
        # subscribers read the same Service.
        self._last_decoded: dict[bytes, discovery.EndpointSlice] = {}
        # The reverse index of `_slices`: from a slice's namespace and name to the key of its Service.
        self._service_of_slice: dict[SliceKey, ServiceKey] = {}
        self._subscribers: list[Callable[[ServiceKey], object]] = []
        # True while the objects come from this node's disk and no master has confirmed them. Their readiness
        # may be outdated, so subscribers then use a Service's unready endpoints if it has no ready one.
        self.offline = False
        # `features/mesh/endpoints.py` sets these two in a cluster of several sites: the nodes of this node's
        # site, whose endpoints are preferred, and a function that corrects the readiness in a Service's
        # slices.
        self.site_nodes = frozenset[str]()
        self.correct_slices: Callable[[ServiceKey, _Slices], _Slices] | None = None
        # Decides which of the Services' ports, and of the node's other ports and routes, are private.
        self.exposure = ExposureState()
        self.compose_pods = ComposePods()

    def subscribe(self, on_change: Callable[[ServiceKey], object]) -> None:
        """Calls `on_change` now for each Service, and later after each change of a Service or its slices."""
        self._subscribers.append(on_change)
        for key in self.service_keys():
            on_change(key)

    def service_keys(self) -> list[ServiceKey]:
        return [(namespace, name) for namespace, names in self._services.items() for name in names]

    def service(self, key: ServiceKey) -> core.Service | None:
        return self._services.get(key[0], {}).get(key[1])

    def services(self, namespace: str) -> Collection[core.Service]:
        return self._services.get(namespace, {}).values()

    def all_services(self) -> Iterator[core.Service]:
        for by_name in self._services.values():
            yield from by_name.values()

    def slices(self, key: ServiceKey) -> Collection[discovery.EndpointSlice]:
        """Returns the EndpointSlices of a Service, as this node should use them."""
        slices = self.received_slices(key)
        return slices if self.correct_slices is None else self.correct_slices(key, slices)

    def received_slices(self, key: ServiceKey) -> Collection[discovery.EndpointSlice]:
        """Returns the EndpointSlices of a Service, as a master has sent them."""
        known = self._last_decoded
        decoded = {
            encoded: known[encoded] if encoded in known else discovery.EndpointSlice.FromString(encoded)
            for encoded in self._slices.get(key, {}).values()
        }
        self._last_decoded = decoded
        return decoded.values()

    def scales_to_zero(self, key: ServiceKey) -> bool:
        """Whether Orchestra scales a Service's workload to zero replicas whenever it is idle."""
        return self.service(key) is not None and service_may_sleep(self.slices(key))

    def is_asleep(self, key: ServiceKey) -> bool:
        """Whether a Service scales to zero and has no ready endpoint, so that connections wait for a pod."""
        return self.service(key) is not None and is_asleep(self.slices(key))

    def set_service(self, service: core.Service) -> None:
        """Adds or replaces a Service, and notifies the subscribers."""
        meta = service.metadata
        # A copy, because a reference to a part of a batch of updates keeps the whole batch in memory.
        copy = core.Service.FromString(service.SerializeToString())
        self._services.setdefault(meta.namespace, {})[meta.name] = copy
        self.notify((meta.namespace, meta.name))

    def remove_service(self, namespace: str, name: str) -> None:
        """Removes a Service, and notifies the subscribers."""
        names = self._services.get(namespace, {})
        if names.pop(name, None) is not None:
            if not names:
                del self._services[namespace]
            self.notify((namespace, name))

    def set_slice(self, slice_: discovery.EndpointSlice) -> None:
        """Adds or replaces an EndpointSlice, and notifies the subscribers."""
        meta = slice_.metadata
        slice_key = (meta.namespace, meta.name)
        service_key = (meta.namespace, meta.labels.get(SERVICE_NAME_LABEL, ""))
        # A changed label moves the slice to another Service.
        if self._service_of_slice.get(slice_key, service_key) != service_key:
            self.remove_slice(*slice_key)
        self._service_of_slice[slice_key] = service_key
        self._slices.setdefault(service_key, {})[meta.name] = slice_.SerializeToString()
        self.notify(service_key)

    def remove_slice(self, namespace: str, name: str) -> None:
        """Removes an EndpointSlice, and notifies the subscribers."""
        key = self._service_of_slice.pop((namespace, name), None)
        if key is not None:
            del self._slices[key][name]
            if not self._slices[key]:
                del self._slices[key]
            self.notify(key)

    def keep_only(self, services: Collection[ServiceKey], slices: Collection[SliceKey]) -> None:
        """Removes the objects that are not in a master's full list of keys, and clears `offline`."""
        was_offline, self.offline = self.offline, False
        for key in self.service_keys():
            if key not in services:
                self.remove_service(*key)
            elif was_offline:
                # Subscribers must choose the Service's endpoints again, since that depends on `offline`.
                self.notify(key)
        for key in [key for key in self._service_of_slice if key not in slices]:
            self.remove_slice(*key)

    def encoded(self, key: ServiceKey) -> EncodedService | None:
        """Returns a Service with its slices as this node should use them, or None if there is none."""
        service = self.service(key)
        if service is None:
            return None
        if self.correct_slices is None:
            slices = list(self._slices.get(key, {}).values())
        else:
            slices = [each.SerializeToString() for each in self.slices(key)]
        return EncodedService(service.SerializeToString(), slices)

    def set_encoded(self, key: ServiceKey, encoded: EncodedService | None) -> None:
        """Applies a result of `encoded` to netd's catalog, which is changed in no other way."""
        if encoded is None:
            self._slices.pop(key, None)
            self.remove_service(*key)
        else:
            self._slices[key] = {str(number): each for number, each in enumerate(encoded.slices)}
            self.set_service(core.Service.FromString(encoded.service))

    def dump(self) -> bytes:
        """Encodes the Services and their slices, so that the agent can `load` them after a restart."""
        keys = sorted(self.service_keys())
        slices = (slice_ for key in keys for slice_ in self.received_slices(key))
        return encode_services([self._services[namespace][name] for namespace, name in keys], slices)

    def load(self, content: bytes) -> None:
        """Loads the result of `dump`, and sets `offline`. The objects are used until a master sends its own.

        Raises: ValueError if the content is corrupt.
        """
        services, slices = decode_services(content)
        self.offline = True
        for service in services:
            self.set_service(service)
        for slice_ in slices:
            self.set_slice(slice_)

    def notify(self, key: ServiceKey) -> None:
        """Tells the subscribers that a Service or its endpoints have changed."""
        for on_change in self._subscribers:
            on_change(key)
