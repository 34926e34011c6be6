"""The types of the Compose model that a service shares with its sections `build`, `deploy` and `develop`.

The package's docstring says which keys are present.
"""

from typing import TypeAlias, TypedDict

# A duration as Go prints it, such as "1m30s". `units.parse_duration` reads it.
Duration: TypeAlias = str
# A number of bytes in decimal digits, such as "536870912". "-1" means unlimited.
ByteCount: TypeAlias = str
# File permissions in octal digits with a leading zero, such as "0440".
FileMode: TypeAlias = str


class Ulimit(TypedDict, total=False):
    """The soft and hard value of a resource limit. A missing one is 0."""

    soft: int
    hard: int


class FileReference(TypedDict, total=False):
    """A service's use of a secret or a config."""

    # A key of the project's `secrets` or `configs`.
    source: str
    # A service's secret always has it, but it may be relative to /run/secrets. A config's default is /SOURCE.
    target: str
    uid: str
    gid: str
    mode: FileMode


class Hook(TypedDict, total=False):
    """A command of `pre_start`, `post_start` or `pre_stop`."""

    command: list[str] | None
    image: str
    user: str
    privileged: bool
    working_dir: str
    environment: dict[str, str | None]
    per_replica: bool


class DeviceRequest(TypedDict, total=False):
    """A request for devices such as GPUs."""

    capabilities: list[str]
    driver: str
    # -1 means all.
    count: int
    device_ids: list[str]
    options: dict[str, str]
