"""Lists the volumes of one pod that a kubelet would keep in its folder."""

from typing import Final

from orchestra.objects import volumes
from orchestra.pb import core
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.mounts import is_persistent, volume_root
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.stats import PLUGINS
from orchestra_agent.volumes.view_mounts import CSI_FORM_PLUGIN, View

# The sources whose volumes have a folder in the kubelet's. A hostPath has none, and a CSI driver mounts its
# volumes there itself.
_SOURCES: Final = ("configMap", "downwardAPI", "emptyDir", "local", "nfs", "projected", "secret")


def views_of(pod: core.Pod, directory: PodDirectory, catalog: VolumeCatalog) -> list[View]:
    """Returns the views of a pod whose volumes are set up. Raises: OSError."""
    views = []
    for volume in pod.spec.volumes:
        name = volume.name
        fields = volume.volumeSource.ListFields()
        if volume.volumeSource.HasField("persistentVolumeClaim") or volume.volumeSource.HasField("ephemeral"):
            bound = catalog.volume_of(pod.metadata.namespace, volumes.claim_name(pod, volume))
            if bound is None or bound.spec.volumeMode == "Block":
                continue
            name = bound.metadata.name
            fields = bound.spec.persistentVolumeSource.ListFields()
            if volumes.is_provisioned(bound) and bound.spec.persistentVolumeSource.HasField("csi"):
                source = volume_root(volume, directory)
                views.append(View(CSI_FORM_PLUGIN, f"{name}/mount", source, is_in_runtime=False))
        if plugin := next((PLUGINS[field.name] for field, _ in fields if field.name in _SOURCES), ""):
            source = volume_root(volume, directory)
            is_on_node = is_persistent(volume) and source.parent != directory.mounts(pod)
            views.append(View(plugin, name, source, is_in_runtime=not is_on_node))
    return views
