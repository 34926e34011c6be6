"""Follows the zones' CPUs for topology aware routing, and tells users whether their Services have hints.

The EndpointSlice controller loads this module with the first Service that asks for such routing.
"""

from collections.abc import Callable, Mapping

from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.plans.topology_hints import capacity_of, cpu_by_zone
from orchestra.pb import core
from orchestra.store.events import Recorder
from orchestra.store.informer import Informer


class ZoneBalance:
    """The state behind the hints. `replan` is called with each such Service when the zones' CPUs change."""

    def __init__(self, nodes: Informer[core.Node], recorder: Recorder, replan: Callable[[Key], None]) -> None:
        self._recorder = recorder
        self._replan = replan
        # By node name: the zone and the millicores of each node that is a source of traffic.
        self._capacities: dict[str, tuple[str, int]] = {}
        # The Services that ask for hints. Each has, by address type, the problem that its last event named,
        # or "" if that event said that it has hints.
        self._reported: dict[Key, Mapping[str, str]] = {}
        nodes.subscribe(self._node_changed)

    def zone_cpus(self, service: core.Service) -> dict[str, int] | None:
        """Returns the CPUs of each zone. From now on, the Service is planned again when they change."""
        self._reported.setdefault(key_of(service), {})
        return cpu_by_zone(self._capacities.values())

    def forget(self, key: Key) -> None:
        """Drops a Service that is gone, or no longer asks for hints."""
        self._reported.pop(key, None)

    def report(self, service: core.Service, problems: Mapping[str, str]) -> None:
        """Records an event for each address type whose `SlicesPlan.hint_problems` has changed."""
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
