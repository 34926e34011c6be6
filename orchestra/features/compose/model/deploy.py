"""The types of a service's `deploy` section in the Compose model: replicas, resources, updates and placement.

The package's docstring says which keys are present.
"""

from typing import TypedDict

from orchestra.features.compose.model.common import ByteCount, DeviceRequest, Duration


class DiscreteResource(TypedDict):
    kind: str
    value: int


class GenericResource(TypedDict, total=False):
    discrete_resource_spec: DiscreteResource


class ResourceAmounts(TypedDict, total=False):
    cpus: float
    memory: ByteCount
    pids: int
    devices: list[DeviceRequest]
    generic_resources: list[GenericResource]


class Resources(TypedDict, total=False):
    limits: ResourceAmounts
    reservations: ResourceAmounts


class UpdateConfig(TypedDict, total=False):
    # It may be 0, which means all at once.
    parallelism: int
    delay: Duration
    failure_action: str
    monitor: Duration
    max_failure_ratio: float
    order: str


class RestartPolicy(TypedDict, total=False):
    """`deploy.restart_policy`. Its numbers and durations are present if they are set, even to 0."""

    condition: str
    delay: Duration
    max_attempts: int
    window: Duration


class PlacementPreference(TypedDict, total=False):
    spread: str


class Placement(TypedDict, total=False):
    constraints: list[str]
    preferences: list[PlacementPreference]
    max_replicas_per_node: int


class Deploy(TypedDict, total=False):
    mode: str
    # It may be 0.
    replicas: int
    labels: dict[str, str]
    update_config: UpdateConfig
    rollback_config: UpdateConfig
    # `resources` and `placement` are present even if they are empty.
    resources: Resources
    restart_policy: RestartPolicy
    placement: Placement
    endpoint_mode: str
