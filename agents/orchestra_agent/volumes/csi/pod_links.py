"""Connects one pod's CSI volumes to its directory."""

from collections.abc import Callable, Mapping

from orchestra.pb import core, storage
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.volumes.csi.manager import CsiManager
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure


def link_volumes(
    manager: CsiManager,
    pod: core.Pod,
    sources: Mapping[str, core.Volume | storage.PersistentVolume],
    directory: PodDirectory,
    on_change: Callable[[], None],
) -> None:
    """Has all volumes published in parallel, and links them into the pod's directory once all are ready.

    `sources` has each inline volume and PersistentVolume by its name in the pod's spec. `on_change` is called
    when another call may have a different outcome.
    Raises: NotKnownYet, VolumeFailure, PodRejected, OSError.
    """
    paths = {}
    failures = []
    for name, source in sources.items():
        try:
            paths[name] = manager.provide(pod, source, on_change)
        except VolumeFailure as failure:
            failures.append(str(failure))
        except NotKnownYet:
            continue
    if failures:
        raise VolumeFailure(failures[0])
    if len(paths) < len(sources):
        raise NotKnownYet("a CSI volume is being mounted")
    for name, path in paths.items():
        directory.set_link(name, path)
