"""Reads files in a pod's emptyDirs for environment variables (fileKeyRef)."""

from collections.abc import Callable

from orchestra.pb import core
from orchestra_agent.pod_model.spec.environment import EnvironmentFailure
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.subpath import read_subpath

_BYTES_MAX = 1 << 20


def env_files(pod: core.Pod, directory: PodDirectory, spawner_root: str) -> Callable[[str, str], str | None]:
    """Returns a function that takes a volume and a path, and returns the file's text or None if it is
    missing.

    That function raises EnvironmentFailure, also for files over 1 MiB. `spawner_root` is the path through
    which the agent sees the spawner's mounts.
    """

    def read(volume: str, path: str) -> str | None:
        name = f'file {path} of volume "{volume}"'
        if not any(v.name == volume and v.volumeSource.HasField("emptyDir") for v in pod.spec.volumes):
            raise EnvironmentFailure(f"{name}: only files in emptyDirs can provide variables")
        try:
            data = read_subpath(f"{spawner_root}{directory.volume(volume)}", path, _BYTES_MAX)
        except FileNotFoundError:
            return None
        except VolumeFailure as error:
            raise EnvironmentFailure(f"{name} {error}") from None
        return data.decode("utf-8", "surrogateescape")

    return read
