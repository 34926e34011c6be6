"""The canonical model of a Compose project.

The model has the shape that `docker compose config --format json` prints: only long syntax, absolute paths,
and the variables of `env_file` merged into `environment`. A key is absent if its value is empty, false or
zero, except where a comment says otherwise. The model differs from that output in these ways:

- `$` is not doubled.
- `label_file` is gone, because its files have been merged into `labels`.
- Extension keys (`x-...`) are kept at every level, as in that command's YAML output. A TypedDict cannot
  declare them, so read them with `extensions`.
- The entries of `blkio_config` have lower-case keys, as in a Compose file.

The Compose specification explains each key: https://compose-spec.io
"""

from collections.abc import Mapping
from typing import Required, TypedDict

from orchestra.features.compose.model.build import Build
from orchestra.features.compose.model.common import (
    ByteCount,
    DeviceRequest,
    Duration,
    FileReference,
    Hook,
    Ulimit,
)
from orchestra.features.compose.model.deploy import Deploy


class BlockDeviceWeight(TypedDict):
    path: str
    weight: int


class BlockDeviceRate(TypedDict):
    path: str
    rate: ByteCount


class BlockIo(TypedDict, total=False):
    weight: int
    weight_device: list[BlockDeviceWeight]
    device_read_bps: list[BlockDeviceRate]
    device_read_iops: list[BlockDeviceRate]
    device_write_bps: list[BlockDeviceRate]
    device_write_iops: list[BlockDeviceRate]


class CredentialSpec(TypedDict, total=False):
    config: str
    file: str
    registry: str


class Dependency(TypedDict, total=False):
    """An entry of `depends_on`. `links`, `volumes_from` and `network_mode: service:NAME` also add one."""

    # service_started, service_healthy or service_completed_successfully.
    condition: Required[str]
    restart: bool
    # It is present even if it is false. An optional dependency may name a service that the model lacks.
    required: Required[bool]


class Device(TypedDict, total=False):
    """A device file of the host. The short syntax sets all three keys."""

    source: str
    target: str
    permissions: str


class Provider(TypedDict, total=False):
    type: str
    options: dict[str, list[str]]


class HealthCheck(TypedDict, total=False):
    """A service's health check. Its numbers and durations are present if they are set, even to 0."""

    # It begins with "CMD", "CMD-SHELL" or "NONE".
    test: list[str]
    timeout: Duration
    interval: Duration
    retries: int
    start_period: Duration
    start_interval: Duration
    disable: bool


class Logging(TypedDict, total=False):
    driver: str
    options: dict[str, str]


class ServiceModel(TypedDict, total=False):
    """A service's use of an AI model."""

    endpoint_var: str
    model_var: str


class ServiceNetwork(TypedDict, total=False):
    """A service's attachment to a network."""

    aliases: list[str]
    driver_opts: dict[str, str]
    gw_priority: int
    interface_name: str
    ipv4_address: str
    ipv6_address: str
    link_local_ips: list[str]
    mac_address: str
    priority: int


class Port(TypedDict, total=False):
    """A published port. A range of container ports in the short syntax becomes one entry for each port."""

    name: str
    mode: str
    host_ip: str
    target: int
    # A port, or a range such as "8000-8010" from which one is picked. Without it, any free port is picked.
    published: str
    protocol: str
    app_protocol: str


class BindOptions(TypedDict, total=False):
    selinux: str
    propagation: str
    # It is present only if it is false. A mount without `bind` does not create its source either.
    create_host_path: bool
    recursive: str


class VolumeOptions(TypedDict, total=False):
    labels: dict[str, str]
    nocopy: bool
    subpath: str


class TmpfsOptions(TypedDict, total=False):
    size: ByteCount
    mode: int


class ImageOptions(TypedDict, total=False):
    subpath: str


class Mount(TypedDict, total=False):
    """An entry of a service's `volumes`."""

    # bind, volume, tmpfs, image, npipe or cluster.
    type: Required[str]
    # An absolute path for `bind`, and a key of the project's `volumes` for `volume`. An anonymous volume and
    # a tmpfs have none.
    source: str
    target: str
    read_only: bool
    consistency: str
    # These four may be present and empty.
    bind: BindOptions
    volume: VolumeOptions
    tmpfs: TmpfsOptions
    image: ImageOptions


class _WatchRule(TypedDict, total=False):
    path: Required[str]
    action: Required[str]
    target: str
    exec: Hook
    include: list[str]
    ignore: list[str]
    initial_sync: bool


class _Develop(TypedDict, total=False):
    watch: list[_WatchRule]


class Service(TypedDict, total=False):
    profiles: list[str]
    annotations: dict[str, str]
    # It may be false.
    attach: bool
    build: Build
    develop: _Develop
    blkio_config: BlockIo
    cap_add: list[str]
    cap_drop: list[str]
    cgroup_parent: str
    cgroup: str
    cpu_count: int
    cpu_percent: float
    cpu_period: int
    cpu_quota: int
    cpu_rt_period: int
    cpu_rt_runtime: int
    cpus: float
    cpuset: str
    cpu_shares: int
    # None keeps the image's command, and an empty list clears it.
    command: list[str] | None
    configs: list[FileReference]
    container_name: str
    credential_spec: CredentialSpec
    depends_on: dict[str, Dependency]
    deploy: Deploy
    device_cgroup_rules: list[str]
    devices: list[Device]
    dns: list[str]
    dns_opt: list[str]
    dns_search: list[str]
    domainname: str
    # None keeps the image's entrypoint, and an empty list clears it.
    entrypoint: list[str] | None
    provider: Provider
    # None is a variable that has no value in the file or in the project's environment. It stays unset.
    environment: dict[str, str | None]
    # Each entry is like "80", "53/udp" or "8000-8010".
    expose: list[str]
    external_links: list[str]
    # Each entry is "HOST=ADDRESS". The address may be "host-gateway".
    extra_hosts: list[str]
    group_add: list[str]
    gpus: list[DeviceRequest]
    hostname: str
    healthcheck: HealthCheck
    image: str
    # It may be false.
    init: bool
    ipc: str
    isolation: str
    labels: dict[str, str]
    # Each entry is "SERVICE" or "SERVICE:ALIAS".
    links: list[str]
    logging: Logging
    mem_limit: ByteCount
    mem_reservation: ByteCount
    memswap_limit: ByteCount
    # A percentage, which Compose prints like a size.
    mem_swappiness: str
    mac_address: str
    models: dict[str, ServiceModel | None]
    network_mode: str
    # It is {"default": None} if the file gives neither networks nor a network mode.
    networks: dict[str, ServiceNetwork | None]
    oom_kill_disable: bool
    oom_score_adj: int
    pid: str
    pids_limit: int
    platform: str
    ports: list[Port]
    privileged: bool
    pull_policy: str
    read_only: bool
    restart: str
    runtime: str
    # It may be 0.
    scale: int
    secrets: list[FileReference]
    security_opt: list[str]
    shm_size: ByteCount
    stdin_open: bool
    # It may be "0s".
    stop_grace_period: Duration
    stop_signal: str
    storage_opt: dict[str, str]
    sysctls: dict[str, str]
    # Each entry is "PATH" or "PATH:OPTIONS".
    tmpfs: list[str]
    tty: bool
    # A single number is both the soft and the hard limit.
    ulimits: dict[str, int | Ulimit]
    use_api_socket: bool
    user: str
    userns_mode: str
    uts: str
    volumes: list[Mount]
    volumes_from: list[str]
    working_dir: str
    pre_start: list[Hook]
    post_start: list[Hook]
    pre_stop: list[Hook]


class AddressPool(TypedDict, total=False):
    subnet: str
    gateway: str
    ip_range: str
    aux_addresses: dict[str, str]


class Ipam(TypedDict, total=False):
    driver: str
    config: list[AddressPool]
    options: dict[str, str]


class Network(TypedDict, total=False):
    # Docker's name for it: PROJECT_KEY, unless the file gives a name or the network is external.
    name: str
    driver: str
    driver_opts: dict[str, str]
    # It is present even if it is empty.
    ipam: Ipam
    external: bool
    internal: bool
    attachable: bool
    labels: dict[str, str]
    # These two may be false.
    enable_ipv4: bool
    enable_ipv6: bool


class Volume(TypedDict, total=False):
    # Docker's name for it: PROJECT_KEY, unless the file gives a name or the volume is external.
    name: str
    driver: str
    driver_opts: dict[str, str]
    external: bool
    labels: dict[str, str]


class FileObject(TypedDict, total=False):
    """A secret or a config of the project."""

    name: str
    # An absolute path.
    file: str
    # The name of the variable in `Project.environment` that holds the content.
    environment: str
    # Only a config has it.
    content: str
    external: bool
    labels: dict[str, str]
    driver: str
    driver_opts: dict[str, str]
    template_driver: str


class AiModel(TypedDict, total=False):
    name: str
    model: str
    context_size: int
    runtime_flags: list[str]


class Model(TypedDict, total=False):
    """A whole project. It has only the enabled services, and the networks and other resources they use."""

    name: Required[str]
    services: Required[dict[str, Service]]
    networks: dict[str, Network]
    volumes: dict[str, Volume]
    secrets: dict[str, FileObject]
    configs: dict[str, FileObject]
    models: dict[str, AiModel]


def extensions(section: Mapping[str, object]) -> dict[str, object]:
    """Returns the `x-` keys of the model or of a part of it, such as a service, with their plain values."""
    return {key: value for key, value in section.items() if key.startswith("x-")}
