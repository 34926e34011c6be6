"""Reads the files from which a container takes environment variables by `valueFrom.fileKeyRef`.

Such a file is in one of the pod's emptyDir volumes.
"""

from collections.abc import Callable

from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import EnvironmentFailure
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.subpath import read_subpath

_BYTES_MAX = 1 << 20


def env_file_reader(
    pod: core.Pod, directory: PodDirectory, spawner_root: str
) -> Callable[[str, str], str | None]:
    """Returns a function that reads a file, given a volume's name and a path in that volume.

    That function returns None for a missing file, and raises EnvironmentFailure, also for files over 1 MiB.

    `spawner_root` is put before each volume's path, since in-memory volumes are mounted only in the spawner's
    mount namespace.
    """

    def read(volume: str, path: str) -> str | None:
        name = f'file {path} of volume "{volume}"'
        if not any(v.name == volume and v.volumeSource.HasField("emptyDir") for v in pod.spec.volumes):
            raise EnvironmentFailure(f"{name}: only files in emptyDirs can provide variables")
        try:
            # This follows no symlink out of the volume.
            data = read_subpath(f"{spawner_root}{directory.volume(volume)}", path, _BYTES_MAX)
        except FileNotFoundError:
            return None
        except VolumeFailure as error:
            raise EnvironmentFailure(f"{name} {error}") from None
        return data.decode("utf-8", "surrogateescape")

    return read
