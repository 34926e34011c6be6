"""Decides whether one Compose pod may connect to another directly, without a Service or a published port."""

from collections.abc import Collection
from typing import NamedTuple

from orchestra.features.compose.networks.names import names_in
from orchestra.objects.network.dns_aliases import COMPOSE_NAMES
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import core


class ProjectSettings(NamedTuple):
    # False if no Service has COMPOSE_NAMES. Until its next deployment, it keeps all its connections.
    is_separated: bool = True
    # These two sum up the fields of `ServiceNames`.
    shared: frozenset[str] = frozenset()
    sees_all_services: bool = False


class Attachment(NamedTuple):
    """All that decides a pod's connections."""

    namespace: str
    project: str
    networks: frozenset[str]
    settings: ProjectSettings

    def owns(self, network: str) -> bool:
        return network.startswith(f"{self.project}_") and network not in self.settings.shared


def project_settings(services: Collection[core.Service]) -> ProjectSettings:
    """Returns a project's settings from its headless Services. `compose run` alone creates none."""
    services = [each for each in services if SERVICE_LABEL in each.metadata.labels]
    names = [names_in(each) for each in services]
    return ProjectSettings(
        not services or any(COMPOSE_NAMES in each.metadata.annotations for each in services),
        frozenset(network for each in names for network in each.shared),
        any(each.sees_all_services for each in names),
    )


def common_networks(one: Attachment, other: Attachment) -> frozenset[str]:
    """Returns the networks that two pods share."""
    common = one.networks & other.networks
    if one.project == other.project and one.namespace != other.namespace:
        # These are two projects of one name, and each has its own PROJECT_default.
        return frozenset(each for each in common if not (one.owns(each) and other.owns(each)))
    return common


def may_connect(one: Attachment, other: Attachment) -> bool:
    is_separated = one.settings.is_separated and other.settings.is_separated
    return not is_separated or bool(common_networks(one, other))
