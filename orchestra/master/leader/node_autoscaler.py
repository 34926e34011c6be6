"""Runs nodes by demand at the leader. The master loads this module only if it has a node provider."""

from functools import partial

from orchestra.control.node_autoscaler.controller import NodeKeeper, Provider
from orchestra.control.node_autoscaler.provider import run_program
from orchestra.master.backend import StoreBackend
from orchestra.master.control_plane import ControlPlane
from orchestra.master.settings import DemandSettings, host_of
from orchestra.pb import core

_ROLE_LABELS = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master")


def keeper_of(backend: StoreBackend, settings: DemandSettings, plane: ControlPlane) -> NodeKeeper:
    """Makes the keeper of nodes for one term of leadership."""

    def is_master(node: core.Node) -> bool:
        # All agents of a cluster on one machine have its loopback address, and none holds the master.
        hosts = {host_of(address).strip("[]") for address in backend.addresses()} - {"127.0.0.1", "::1"}
        return (
            node.metadata.name in backend.names()
            or any(each.address in hosts for each in node.status.addresses)
            or any(label in node.metadata.labels for label in _ROLE_LABELS)
        )

    run = partial(run_program, settings.command, timeout_seconds=settings.timeout_seconds)
    provider = Provider(run, settings.shapes, settings.idle_seconds, settings.timeout_seconds)
    return NodeKeeper(plane.controllers.context, plane.scheduler.space, provider, is_master)
