"""Tracks the CPU capacity of each zone for topology aware routing, and records events about hints.

It is imported when the first Service asks for such routing.
"""

from collections.abc import Callable, Mapping

from orchestra.apiserver.recorder import Recorder
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.plans.topology_hints import capacity_of, cpu_by_zone
from orchestra.informers import Informer
from orchestra.pb import core


class ZoneCapacities:
    """The capacities of the zones, and the Services that ask for hints.

    When a capacity changes, `replan` is called with the key (namespace and name) of each of these Services,
    so that the controller computes its EndpointSlices again.
    """

    def __init__(self, nodes: Informer[core.Node], recorder: Recorder, replan: Callable[[Key], None]) -> None:
        self._recorder = recorder
        self._replan = replan
        # By node name: the zone and allocatable millicores of each ready node without a control-plane label.
        self._capacities: dict[str, tuple[str, int]] = {}
        # Has an entry for each Service that asks for hints. It maps an address type (IPv4 or IPv6) to the
        # reason for having no hints that was last recorded in an Event, or to "" if hints were enabled.
        self._reported: dict[Key, Mapping[str, str]] = {}
        nodes.subscribe(self._node_changed)

    def zone_cpus(self, service: core.Service) -> dict[str, int] | None:
        """Returns the allocatable millicores by zone, or None if a node has no zone or no allocatable CPU.

        From now on, `replan` is called for this Service whenever a capacity changes.
        """
        self._reported.setdefault(key_of(service), {})
        return cpu_by_zone(self._capacities.values())

    def forget(self, key: Key) -> None:
        """Drops a Service that is gone, or no longer asks for hints."""
        self._reported.pop(key, None)

    def report(self, service: core.Service, problems: Mapping[str, str]) -> None:
        """Records an event for each address type whose problem has changed.

        `problems` has, by address type, the reason why the Service has no hints, or "" if it has them.
        """
        before = self._reported.get(key_of(service))
        if before is None:
            return
        self._reported[key_of(service)] = problems
        for family, problem in problems.items():
            if problem == before.get(family):
                continue
            if problem:
                message = f"{problem}, addressType: {family}"
                self._recorder.record(service, "Warning", "TopologyAwareHintsDisabled", message)
            else:
                message = f"Topology Aware Hints has been enabled, addressType: {family}"
                self._recorder.record(service, "Normal", "TopologyAwareHintsEnabled", message)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        node = new or old
        assert node is not None
        before = self._capacities.pop(node.metadata.name, None)
        after = capacity_of(new)
        if after is not None:
            self._capacities[node.metadata.name] = after
        if after != before:
            for key in self._reported:
                self._replan(key)
