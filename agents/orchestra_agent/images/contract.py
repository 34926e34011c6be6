"""The interface through which a pod's worker and the rest of the agent use the node's images. Pure."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from typing import Final, Protocol

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.images.oci import labels

# Kubernetes' reasons for a container that waits.
PULL_ERROR: Final = "ErrImagePull"
NEVER_PULL: Final = "ErrImageNeverPull"
INVALID_NAME: Final = "InvalidImageName"
ONLY_FOLDERS: Final = (
    "this node has no namespaces, so it runs only what `orchestra push` has stored without a base or a "
    "Dockerfile (other images need an agent that is root, without --runtime=host)"
)


class ImageFailure(OrchestraError):
    """The node cannot get an image. The message says why, in the registry's own words if it gave any."""

    def __init__(self, message: str, reason: str = PULL_ERROR) -> None:
        super().__init__(message)
        self.reason = reason


class NoPushedFolder(ImageFailure):
    """A node without namespaces cannot use an image. `unanswered` is the error if no master has told."""

    def __init__(self, unanswered: str = "") -> None:
        super().__init__(unanswered or ONLY_FOLDERS)
        self.unanswered = unanswered


@dataclass(frozen=True, slots=True)
class ImageConfig:
    """How an image wants to be run. Source: the OCI image specification, config.md."""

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
class Image:
    """An image that is complete and unpacked on this node."""

    # The id has the form REPOSITORY@DIGEST.
    id: str
    # The layers' directories for overlayfs, the base first.
    layers: tuple[str, ...]
    config: ImageConfig
    # The size of the unpacked files.
    size_bytes: int = 0


def stands_on_node(image: Image) -> bool:
    """Returns whether an image has only /app, and takes all other files from the node.

    Only the masters' images can do that: a label must not give a stranger's image the node's files.
    """
    return image.config.labels.get(labels.BASE) == labels.NODE and not names_host(image.id)


def names_host(reference: str) -> bool:
    """Returns whether an image's name begins with a registry, and so is none of the masters' images."""
    first, slash, _ = reference.partition("@")[0].partition("/")
    return bool(slash) and ("." in first or ":" in first or first == "localhost")


@dataclass(frozen=True, slots=True)
class ListedImage:
    """An image as it appears in the list of a node's images."""

    id: str
    # The image's names, each with its tag.
    names: tuple[str, ...]
    size_bytes: int
    # When the image was last pulled or held, by the wall clock.
    used_ns: int
    is_held: bool


# A callback that gets the bytes that have arrived and the bytes to fetch in all. A pull begins with a call of
# (0, 0), and without a pull there is no call.
Progress = Callable[[int, int], None]


class Images(Protocol):
    """The node's images.

    A user of an image holds it under any name of its choice, the holder. An image is never removed while it
    has a holder.
    """

    async def ensure(
        self, reference: str, policy: str, secrets: Sequence[bytes], holder: str, progress: Progress
    ) -> Image:
        """Returns an image and holds it, after pulling it if the imagePullPolicy `policy` says so.

        The holder's former image is released. `secrets` has the contents of the pod's pull secrets
        (.dockerconfigjson or .dockercfg). An image that is present costs no I/O. A pull ends when all its
        callers are cancelled. Raises: ImageFailure.
        """
        ...

    async def stands_on_node(self, reference: str) -> bool:
        """Returns whether a name stands for a pushed folder. It may ask the masters, but fetches no layer."""
        ...

    def hold(self, image_id: str, holder: str) -> Image | None:
        """Holds an image for a container of the previous agent. Returns None if the image is not there."""
        ...

    def release(self, holder: str) -> None:
        """Lets go of the holder's image, if it has one."""
        ...

    async def flattened(self, image: Image) -> str:
        """Returns one read-only directory with all of the image's files, as hard links.

        Raises: ImageFailure.
        """
        ...

    def listed(self) -> list[ListedImage]:
        """Returns all images of the node."""
        ...

    def subscribe(self, changed: Callable[[], None]) -> None:
        """Calls `changed` when an image or a name has come or gone."""
        ...

    async def remove(self, reference: str) -> None:
        """Removes a name, and the image with its last name. Raises: ImageFailure if it is held or unknown."""
        ...

    async def prune(self, enough: Callable[[], bool] = lambda: False) -> list[ListedImage]:
        """Removes images that have no holder, the longest unused first, until `enough` returns True.

        Returns the images that it has removed.
        """
        ...
