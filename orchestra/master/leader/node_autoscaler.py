"""Creates the node autoscaler, which adds and removes machines by running an external program.

`maintenance.py` loads this module only if the master (the control plane server) has the flag --node-provider.
"""

from functools import partial

from orchestra.control.node_autoscaler.controller import NodeAutoscaler
from orchestra.control.node_autoscaler.provider import Provider, run_program
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.master.settings import NodeAutoscalerSettings, host_of
from orchestra.pb import core

_ROLE_LABELS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")


def create_node_autoscaler(
    backend: StoreBackend, settings: NodeAutoscalerSettings, plane: ControlPlane
) -> NodeAutoscaler:
    """Returns a new node autoscaler. It is called each time this master is elected to run the controllers.

    `backend` is the cluster's store, which knows the names and API addresses of all masters. `plane` holds
    this master's controllers and its scheduler.
    """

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
    # `shapes` are the types of machine that the program can create. `idle_seconds` is how long a node has to
    # be unneeded before it is drained.
    provider = Provider(run, settings.shapes, settings.idle_seconds, settings.timeout_seconds)
    # Orchestra provisions volumes on the nodes' own disks, so the scheduler tracks their free space.
    disk_space_tracker = plane.scheduler.space
    # `context` has what all controllers share, such as the object store and the informers.
    return NodeAutoscaler(plane.controllers.context, disk_space_tracker, provider, is_master)
