"""The type of a service's `build` section in the Compose model.

The package's docstring says which keys are present.
"""

from typing import Required, TypedDict

from orchestra.features.compose.model.common import ByteCount, FileReference, Ulimit


class Build(TypedDict, total=False):
    """How a service's image is built."""

    # An absolute path, or the URL of a Git repository.
    context: Required[str]
    # Relative to the context. It is present unless there is `dockerfile_inline`.
    dockerfile: str
    dockerfile_inline: str
    entitlements: list[str]
    args: dict[str, str | None]
    provenance: str
    sbom: str
    # Each entry is "ID" or "ID=PATH".
    ssh: list[str]
    labels: dict[str, str]
    cache_from: list[str]
    cache_to: list[str]
    no_cache: bool
    no_cache_filter: list[str]
    additional_contexts: dict[str, str]
    pull: bool
    # Each entry is "HOST=ADDRESS".
    extra_hosts: list[str]
    isolation: str
    network: str
    target: str
    secrets: list[FileReference]
    shm_size: ByteCount
    tags: list[str]
    ulimits: dict[str, int | Ulimit]
    platforms: list[str]
    privileged: bool
