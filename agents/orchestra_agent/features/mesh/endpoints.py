"""Corrects the readiness of endpoints by what this node knows better than the masters. It does no I/O.

In a cluster of several sites, the link to the masters may be down for minutes, and the EndpointSlices on this
node are then out of date. A `SiteView` is installed in the Service catalog, so that the nftables rules, the
userspace proxy, the Ingress proxy and DNS all see the same corrected slices:

- An endpoint on a node that does not answer probes is not ready, unless no ready endpoint would be left.
- After a cut, the masters still list the pods of this site as not ready until their nodes have reported.
  Endpoints that were ready during the cut stay ready meanwhile.
"""

from collections.abc import Callable, Collection, Iterator

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import discovery
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

# An endpoint's first address, and the uid of its pod.
_EndpointId = tuple[str, str]


class SiteView:
    """The corrections for one catalog. Each change notifies the catalog's subscribers."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._unreachable_nodes = frozenset[str]()
        # For each Service, the endpoints that stay ready whatever the masters say. No set is empty.
        self._kept: dict[ServiceKey, set[_EndpointId]] = {}
        catalog.correct_slices = self._corrected

    def set_site_nodes(self, nodes: frozenset[str]) -> bool:
        """Sets the nodes of this node's site, whose endpoints it prefers. Returns whether they changed."""
        changed = nodes ^ self._catalog.site_nodes
        self._catalog.site_nodes = nodes
        return self._notify_services_on(changed)

    def set_unreachable_nodes(self, nodes: frozenset[str]) -> bool:
        """Sets the nodes that do not answer probes. Returns whether they changed."""
        changed = nodes ^ self._unreachable_nodes
        self._unreachable_nodes = nodes
        return self._notify_services_on(changed)

    def keep_ready_endpoints(self) -> None:
        """Keeps the ready endpoints of this site ready. Call it while no master is connected."""
        for key in self._catalog.service_keys():
            ready = {
                _id_of(endpoint)
                for endpoint in _endpoints(self._catalog.received_slices(key))
                if is_ready(endpoint) and endpoint.nodeName in self._catalog.site_nodes
            }
            if ready:
                self._kept.setdefault(key, set()).update(ready)

    def release_confirmed_endpoints(self) -> None:
        """Stops keeping the endpoints that are listed as ready. Call it once a master has sent all slices."""
        for key in tuple(self._kept):
            endpoints = _endpoints(self._catalog.received_slices(key))
            self._kept[key] &= {_id_of(endpoint) for endpoint in endpoints if not is_ready(endpoint)}
            if not self._kept[key]:
                del self._kept[key]

    def release_all_endpoints(self) -> bool:
        """Stops keeping any endpoint. Returns whether there were some."""
        kept, self._kept = self._kept, {}
        for key in kept:
            self._catalog.notify(key)
        return bool(kept)

    def _notify_services_on(self, nodes: frozenset[str]) -> bool:
        if not nodes:
            return False
        for key in self._catalog.service_keys():
            if any(each.nodeName in nodes for each in _endpoints(self._catalog.received_slices(key))):
                self._catalog.notify(key)
        return True

    def _corrected(
        self, key: ServiceKey, slices: Collection[discovery.EndpointSlice]
    ) -> Collection[discovery.EndpointSlice]:
        if kept := self._kept.get(key):
            slices = _with_readiness(
                slices, lambda each: _id_of(each) in kept and not each.conditions.terminating, ready=True
            )
        unreachable = self._unreachable_nodes
        if unreachable and any(
            is_ready(each) and each.nodeName not in unreachable for each in _endpoints(slices)
        ):
            slices = _with_readiness(slices, lambda each: each.nodeName in unreachable, ready=False)
        return slices


def _endpoints(slices: Collection[discovery.EndpointSlice]) -> Iterator[discovery.Endpoint]:
    return (endpoint for slice_ in slices for endpoint in slice_.endpoints if endpoint.addresses)


def _id_of(endpoint: discovery.Endpoint) -> _EndpointId:
    return endpoint.addresses[0], endpoint.targetRef.uid


def _with_readiness(
    slices: Collection[discovery.EndpointSlice], selects: Callable[[discovery.Endpoint], bool], *, ready: bool
) -> list[discovery.EndpointSlice]:
    """Sets the readiness of the selected endpoints. Slices that change are replaced by copies."""
    result = []
    for slice_ in slices:
        if not any(selects(each) and is_ready(each) != ready for each in _endpoints([slice_])):
            result.append(slice_)
            continue
        changed = discovery.EndpointSlice()
        changed.CopyFrom(slice_)
        for endpoint in filter(selects, _endpoints([changed])):
            endpoint.conditions.ready = endpoint.conditions.serving = ready
        result.append(changed)
    return result
