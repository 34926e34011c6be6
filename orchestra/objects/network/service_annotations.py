"""Validates Orchestra's own settings of a Service: DNS aliases and published ports."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.network.dns_aliases import ALIASES_MAX, DNS_ALIASES, alias_problem, split_aliases
from orchestra.objects.network.published_ports import (
    HOST_IP,
    HOST_PORTS_CLASS,
    PUBLISHED_PORTS_MAX,
    host_ip_problem,
    publishes_ports,
)
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

_HOST_IP_PATH = f"metadata.annotations[{HOST_IP}]"


def validate_own_settings(errors: FieldErrors, service: core.Service) -> None:
    """Checks the annotations DNS_ALIASES and HOST_IP, and the ports of a Service that publishes them."""
    annotations = service.metadata.annotations
    if DNS_ALIASES in annotations:
        path = f"metadata.annotations[{DNS_ALIASES}]"
        aliases = split_aliases(annotations[DNS_ALIASES])
        errors.max_items(path, len(aliases), ALIASES_MAX)
        for alias in aliases[:ALIASES_MAX]:
            errors.check(path, alias, alias_problem)
    if HOST_IP in annotations:
        errors.check(_HOST_IP_PATH, annotations[HOST_IP], host_ip_problem)
    if publishes_ports(service):
        errors.max_items("spec.ports", len(service.spec.ports), PUBLISHED_PORTS_MAX)
        if service.spec.loadBalancerSourceRanges:
            why = f"the loadBalancerClass {HOST_PORTS_CLASS} cannot enforce it: use {HOST_IP} or a firewall"
            errors.forbidden("spec.loadBalancerSourceRanges", why)
        for index, port in enumerate(service.spec.ports):
            if port.protocol == "SCTP":
                why = f"the loadBalancerClass {HOST_PORTS_CLASS} supports only TCP and UDP"
                errors.invalid(f"spec.ports[{index}].protocol", port.protocol, why)


def own_settings_warnings(service: core.Service) -> Iterator[Violation]:
    """Warns of an annotation that has no effect on this Service."""
    if HOST_IP in service.metadata.annotations and not publishes_ports(service):
        yield Violation(_HOST_IP_PATH, f"it is ignored without the loadBalancerClass {HOST_PORTS_CLASS}")
