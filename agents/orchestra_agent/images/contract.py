"""The interface through which pods and the rest of the agent use the node's container images.

The names of images in the cluster registry have no registry host.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from orchestra.base.errors import OrchestraError
from orchestra.images.oci import labels

# Kubernetes' reasons for a container in the Waiting state.
PULL_ERROR: Final = "ErrImagePull"
NEVER_PULL: Final = "ErrImageNeverPull"
INVALID_NAME: Final = "InvalidImageName"
# For a node that runs containers as plain processes, without Linux namespaces.
ONLY_PUSHED_FOLDERS_MESSAGE: Final = (
    "this node has no namespaces, so it runs only what `orchestra push` has stored without a base or a "
    "Dockerfile (other images need namespaces, and an agent without --runtime=host)"
)


class ImageFailure(OrchestraError):
    """The node cannot get an image.

    The message gives the cause, and includes the registry's error text if there is any. `reason` is the
    reason for the container's Waiting state.
    """

    def __init__(self, message: str, reason: str = PULL_ERROR) -> None:
        super().__init__(message)
        self.reason = reason


class NotAPushedFolder(ImageFailure):
    """The node can run only pushed folders, since it has no Linux namespaces, and the image is not one.

    It is also raised if the request that asks the masters whether the image is a pushed folder fails.
    `masters_error` is then the error of that request, and otherwise "". `denial` says why the machine denies
    namespaces, if it does.
    """

    def __init__(self, masters_error: str = "", denial: str = "") -> None:
        why = f"this node cannot run images, because {denial}" if denial else ONLY_PUSHED_FOLDERS_MESSAGE
        super().__init__(masters_error or why)
        self.masters_error = masters_error


@dataclass(frozen=True, slots=True)
class ImageConfig:
    """An image's defaults for running a container. Source: the OCI image specification, config.md.

    Do not rename the fields: their names are JSON keys in the metadata that the node stores for each image.
    """

    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    # Each variable has the form NAME=VALUE.
    env: tuple[str, ...] = ()
    working_dir: str = ""
    user: str = ""
    stop_signal: str = ""
    volumes: tuple[str, ...] = ()
    # Each port has the form 80/tcp.
    exposed_ports: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ImageHealthCheck:
    """An image's HEALTHCHECK and SHELL, which only containers with Docker options use.

    A field that the image does not set is 0 or empty. The fields' names are JSON keys on the node's disk.
    """

    # ("CMD", PROGRAM, ARGUMENT...), ("CMD-SHELL", SCRIPT) or ("NONE",).
    test: tuple[str, ...] = ()
    # The words that precede the script of CMD-SHELL.
    shell: tuple[str, ...] = ()
    interval_ns: int = 0
    timeout_ns: int = 0
    start_period_ns: int = 0
    start_interval_ns: int = 0
    retries: int = 0


@dataclass(frozen=True, slots=True)
class UnpackedImage:
    """An image that is complete and unpacked on this node."""

    # The id has the form REPOSITORY@DIGEST.
    id: str
    # The layers' directories for overlayfs, the base first.
    layers: tuple[str, ...]
    config: ImageConfig
    # The size of the unpacked files.
    size_bytes: int = 0
    # None if the image's record lacks it, so that only its registry knows. Any pull sets it.
    health_check: ImageHealthCheck | None = None


def is_pushed_folder(image: UnpackedImage) -> bool:
    """Returns whether an image is a pushed folder, which takes all files except /app from the node.

    A pushed folder has the image label orchestra.dev/base=node. The label counts only on images from the
    cluster registry. Otherwise any third-party image could get access to the node's files by setting it.
    """
    return image.config.labels.get(labels.BASE) == labels.NODE and not has_registry_host(image.id)


def has_registry_host(reference: str) -> bool:
    """Returns whether an image name begins with a registry host. Names in the cluster registry never do."""
    first, slash, _ = reference.partition("@")[0].partition("/")
    return bool(slash) and ("." in first or ":" in first or first == "localhost")


@dataclass(frozen=True, slots=True)
class ListedImage:
    """An image as it appears in the list of a node's images."""

    id: str
    # The image's names, each with its tag.
    names: tuple[str, ...]
    size_bytes: int
    # When the image was last pulled, held or released, in Unix nanoseconds.
    used_ns: int
    # Whether a caller of `Images` is using the image, so that it cannot be removed.
    is_held: bool
    config: ImageConfig = field(default_factory=ImageConfig)
    # None if it is unknown, as in UnpackedImage.
    health_check: ImageHealthCheck | None = None


# A callback for the progress of a pull: (bytes downloaded, total bytes to download). It is called with (0, 0)
# when a pull begins, and not at all if no pull is needed.
Progress = Callable[[int, int], None]


class Images(Protocol):
    """The node's images.

    A caller that uses an image *holds* it, under a key of the caller's choice, the `holder`. Each holder
    holds at most one image. An image is never removed while it is held.
    """

    async def ensure(
        self, reference: str, policy: str, secrets: Sequence[bytes], holder: str, progress: Progress
    ) -> UnpackedImage:
        """Returns an image and holds it, after pulling it if the imagePullPolicy `policy` requires that.

        The holder's former image is released. `secrets` has the contents of the pod's pull secrets
        (.dockerconfigjson or .dockercfg). A call that needs no pull does no I/O. A pull is aborted when all
        the callers that wait for it are cancelled. Raises: ImageFailure.
        """
        ...

    async def is_pushed_folder(self, reference: str) -> bool:
        """Returns whether an image name refers to a pushed folder. May ask the masters, but pulls nothing."""
        ...

    def hold(self, image_id: str, holder: str) -> UnpackedImage | None:
        """Holds an image for a container that survived an agent restart. Returns None if it is missing."""
        ...

    def release(self, holder: str) -> None:
        """Releases the holder's image, if it has one."""
        ...

    async def flatten(self, image: UnpackedImage) -> str:
        """Returns one read-only directory with all of the image's files, as hard links.

        It is used for image volumes, and where the container runtime cannot combine layers with overlayfs.
        Raises: ImageFailure.
        """
        ...

    def list_images(self) -> list[ListedImage]: ...

    def subscribe(self, changed: Callable[[], None]) -> None:
        """Calls `changed` whenever an image or an image name is added or removed."""
        ...

    async def remove(self, reference: str) -> None:
        """Removes an image name, and the image too if that was its last name.

        Raises: ImageFailure if the image is held or unknown.
        """
        ...

    async def prune(self, enough: Callable[[], bool] = lambda: False) -> list[ListedImage]:
        """Removes images that are not held, least recently used first, until `enough` returns True.

        Returns the images that it has removed.
        """
        ...
