"""Follows the Secrets in kube-system that describe DNS zones, so that a change needs no restart."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from orchestra.features.ingress.model.dns01 import dns_zones
from orchestra.features.ingress.model.dns01.dns_zones import DnsZone
from orchestra.features.ingress.model.https import DNS_ZONE_SECRET_TYPE
from orchestra.informers import latest
from orchestra.pb import core
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE


class ZoneChoice(NamedTuple):
    """Which hosts of a certificate use DNS-01."""

    # The zone of each host that uses DNS-01.
    zones: dict[str, DnsZone]
    # For each other host, why it cannot use DNS-01.
    why_no_zone: dict[str, str]
    # The hosts that are in a zone which the namespace may not use.
    denied_hosts: list[str]


class ZoneIndex:
    """The zones in which the cluster may answer DNS-01 challenges."""

    def __init__(self) -> None:
        # By the name of the zone's Secret.
        self.zones: dict[str, DnsZone] = {}
        # Called with the domains of a zone that is added, changed or removed.
        self.domains_changed: Callable[[set[str]], None] = lambda domains: None

    def secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        """Handles an event of the informer of all Secrets."""
        metadata = latest(old, new).metadata
        if metadata.namespace != SYSTEM_NAMESPACE:
            return
        before = self.zones.pop(metadata.name, None)
        after = None
        if new is not None and new.type == DNS_ZONE_SECRET_TYPE:
            after = dns_zones.read_zone(metadata.name, new.data)
            self.zones[metadata.name] = after
        if before != after:
            self.domains_changed({domain for zone in (before, after) if zone for domain in zone.domains})

    def choose(self, namespace: str, hosts: Iterable[str]) -> ZoneChoice:
        """Decides for which hosts a namespace uses DNS-01."""
        choice = ZoneChoice({}, {}, [])
        for host in hosts:
            zone = dns_zones.zone_for(self.zones.values(), namespace, host)
            reason = dns_zones.why_no_dns_challenge(zone, namespace, host)
            if reason:
                choice.why_no_zone[host] = reason
            if zone is None:
                continue
            if reason:
                choice.denied_hosts.append(host)
            else:
                choice.zones[host] = zone
        return choice
