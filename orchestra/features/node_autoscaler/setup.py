"""Creates the node autoscaler, which adds and removes machines by running an external program."""

from functools import partial

from orchestra.features.node_autoscaler.controller import NodeAutoscaler
from orchestra.features.node_autoscaler.provider import Provider, run_program
from orchestra.features.node_autoscaler.shapes import NodeAutoscalerSettings
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.master.settings import host_of
from orchestra.pb import core

_ROLE_LABELS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")


def create_node_autoscaler(
    backend: StoreBackend, settings: NodeAutoscalerSettings, plane: ControlPlane
) -> NodeAutoscaler:
    """Returns a new node autoscaler, for one term of leadership."""

    def is_master(node: core.Node) -> bool:
        """Returns whether a master runs on the node's machine, which then must not be removed."""
        # In a cluster on one machine, all nodes have the loopback address, so it identifies no master.
        hosts = {host_of(address).strip("[]") for address in backend.addresses()} - {"127.0.0.1", "::1"}
        return (
            node.metadata.name in backend.names()
            or any(each.address in hosts for each in node.status.addresses)
            or any(label in node.metadata.labels for label in _ROLE_LABELS)
        )

    run = partial(run_program, settings.command, timeout_seconds=settings.timeout_seconds)
    provider = Provider(run, settings.shapes, settings.idle_seconds, settings.timeout_seconds)
    disk_space_tracker = plane.scheduler.space
    return NodeAutoscaler(plane.controllers.context, disk_space_tracker, provider, is_master)
