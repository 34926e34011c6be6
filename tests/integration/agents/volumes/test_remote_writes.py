"""Which pods must stay on a failed disk until their volumes are unmounted."""

from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.persistent_volumes.pod_claims import VolumeAccess
from orchestra_agent.volumes.pod_storage import PodStorage


@pytest.mark.parametrize("unmounts", [False, True])
@pytest.mark.parametrize(
    "source", [{"nfs": {"server": "nas", "path": "/"}}, {"persistentVolumeClaim": {"claimName": "unknown"}}]
)
async def test_a_pod_may_write_to_nfs_until_it_is_unmounted(
    tmp_path: Path, source: dict[str, object], unmounts: bool
) -> None:
    pod = core.Pod(metadata={"uid": "u"}, spec={"volumes": [{"name": "v", "volumeSource": source}]})
    directory = PodDirectory.of(tmp_path, pod)
    mount_point = directory.mounts(pod) / "v"
    mount_point.mkdir(parents=True)
    if not unmounts:
        (mount_point / "obstacle").touch()
    storage = PodStorage(pod, directory, VolumeAccess(), "", None)
    assert storage.may_write_remotely(pod, is_released=False)
    await storage.release(pod)
    assert storage.may_write_remotely(pod, is_released=True) != unmounts
