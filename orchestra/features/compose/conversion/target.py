"""The facts that the conversion of a Compose project needs about the cluster and the user's machine.

Every fact is optional, so that manifests can be printed without a cluster.
"""

import stat
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from orchestra.objects import kinds
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.pb import core, storage

# `Target.existing` has all objects of these kinds in the project's namespace, whatever their labels.
KINDS_IN_NAMESPACE: Final[tuple[Kind, ...]] = (
    kinds.PERSISTENT_VOLUME_CLAIM,
    kinds.CONFIG_MAP,
    kinds.SECRET,
    kinds.NETWORK_POLICY,
    kinds.SERVICE,
    kinds.DEPLOYMENT,
    kinds.STATEFUL_SET,
    kinds.DAEMON_SET,
    kinds.JOB,
    kinds.INGRESS,
    kinds.POD,
)
# It also has the objects of these kinds whose NAMESPACE_LABEL names that namespace, wherever they are.
KINDS_OUTSIDE_NAMESPACE: Final[tuple[Kind, ...]] = (kinds.PERSISTENT_VOLUME, kinds.SERVICE)


class FileInfo(NamedTuple):
    """The result of stat(2), after following symbolic links."""

    # `st_mode`: the file's type and its permissions.
    mode: int
    size: int
    # The uid and the gid. None on macOS and Windows, whose users mean nothing to a container.
    owner: tuple[int, int] | None = None
    # False on Windows, where the mode does not say who may read the file.
    has_permissions: bool = True

    @property
    def is_public(self) -> bool:
        """Whether every user may read this file, or enter this folder."""
        needed = stat.S_IXOTH if stat.S_ISDIR(self.mode) else stat.S_IROTH
        return self.has_permissions and bool(self.mode & needed)


class Files(Protocol):
    """The files of the machine that has the Compose project. Each method may raise OSError."""

    def stat(self, path: str) -> FileInfo: ...

    def real_path(self, path: str) -> str:
        """Returns a path without symbolic links. It need not exist."""

    def list_folder(self, path: str, count_max: int) -> list[str]:
        """Returns the names in a folder, but no more than `count_max`."""

    def read(self, path: str, bytes_max: int) -> bytes:
        """Returns the beginning of a regular file."""


@dataclass(frozen=True, slots=True)
class ImageFacts:
    """The settings of an image that affect the conversion."""

    # The paths of its VOLUMEs.
    volumes: Sequence[str] = ()
    # Its exposed ports, such as "80/tcp".
    ports: Sequence[str] = ()
    # The test of its HEALTHCHECK, such as ["CMD-SHELL", "pg_isready"].
    health_test: Sequence[str] = ()


class ForeignClaim(NamedTuple):
    """A claim of a project in another namespace."""

    claim: storage.PersistentVolumeClaim
    # None if it is not bound yet.
    volume: storage.PersistentVolume | None
    # Whether a RoleBinding in either namespace may give someone access to only one of the two.
    crosses_users: bool = False


@dataclass(frozen=True, slots=True)
class Target:
    """Where a project is going to run."""

    # It replaces the namespace that is named after the project.
    namespace: str = ""
    # Empty if the nodes are unknown.
    nodes: Sequence[core.Node] = ()
    # The names of the nodes that run on the machine that has the project's files.
    local_nodes: Collection[str] = ()
    # The host name of that machine.
    host_name: str = ""
    # The user says that the project's bind mounts keep their stored locations, although its folder is new.
    reuses_data: bool = False
    # The stored objects of KINDS_IN_NAMESPACE and KINDS_OUTSIDE_NAMESPACE, or None without a cluster. If the
    # caller may read them, it adds the Namespace and the PersistentVolumes of the claims.
    existing: Sequence[ApiObject] | None = None
    # Other projects' claims that are named like a volume of this one, or None if the caller cannot list them.
    foreign_claims: Sequence[ForeignClaim] | None = ()
    # The data that the caller is about to copy into new claims: the names of volumes, even of external ones,
    # and the identities of folders.
    imported_volumes: Collection[str] = ()
    # The user says that new claims and folders start empty, although their data is elsewhere.
    starts_empty: bool = False
    # The services that get empty anonymous volumes. The caller has detached their claims in `existing`.
    renewed_services: Collection[str] = ()
    # None if the project has no files, like a text that is pasted into the dashboard.
    files: Files | None = None
    # By service, the image to run in place of the one in the file: one that was just built, or a digest that
    # was just pulled. A service without an entry keeps its earlier reference while its `image` is unchanged.
    references: Mapping[str, str] = field(default_factory=dict)
    # By the reference in `ConvertedService.image`, or in a deployed container.
    images: Mapping[str, ImageFacts] = field(default_factory=dict)
    # Whether the cluster gets a copy of the project's files, for backups.
    keeps_files: bool = False
    cluster_domain: str = DEFAULT_DOMAIN
    # Random text for the names of new Secrets, so that a name reveals nothing about the content. It is not
    # stored: a Secret that the cluster already has keeps its name. It is required together with `existing`.
    salt: str = ""

    def __post_init__(self) -> None:
        if self.existing is not None and not self.salt:
            raise ValueError("a Target with a cluster needs a random salt")
