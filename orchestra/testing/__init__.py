"""Throw-away clusters for tests, with faults and traffic probes. docs/how-to/testing.md is the guide.

    with Cluster(nodes=3) as cluster:
        cluster.apply("web.yaml")
        with cluster.probe("web") as probe, cluster.power_off("n1"):
            cluster.wait_ready()
        assert probe.traffic.longest_gap < 2

`AsyncCluster` is the same for asyncio. Both are thin layers over `running.RunningCluster`, which runs on an
event loop in a thread of its own.
"""

# This stands in for `typing.TYPE_CHECKING`, because every run of pytest imports this file for the plugin.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra.objects.probe_traffic import Outage, Traffic
    from orchestra.testing.cluster import AsyncCluster, Cluster
    from orchestra.testing.errors import ClusterError, CommandError, FaultError, NeedsRoot
    from orchestra.testing.handles import AsyncFault, Fault, Probe
    from orchestra.testing.machines.machine import Machine

__all__ = (
    "AsyncCluster",
    "AsyncFault",
    "Cluster",
    "ClusterError",
    "CommandError",
    "Fault",
    "FaultError",
    "Machine",
    "NeedsRoot",
    "Outage",
    "Probe",
    "Traffic",
)

_MODULES = {
    "orchestra.objects.probe_traffic": ("Outage", "Traffic"),
    "orchestra.testing.cluster": ("AsyncCluster", "Cluster"),
    "orchestra.testing.errors": ("ClusterError", "CommandError", "FaultError", "NeedsRoot"),
    "orchestra.testing.handles": ("AsyncFault", "Fault", "Probe"),
    "orchestra.testing.machines.machine": ("Machine",),
}

# A type checker would accept any name if it saw this function.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        from importlib import import_module

        for module, names in _MODULES.items():
            if name in names:
                return getattr(import_module(module), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
