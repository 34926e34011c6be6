"""Decides, without I/O, whether a new master takes the cluster's Secrets to another site."""

from collections.abc import Iterable, Sequence

from orchestra.base.addresses import host_and_port
from orchestra.features.mesh.hosts.topology import SurveyedHost, network_with
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.plans import Place
from orchestra.hosts.services.layout import MASTER
from orchestra.objects.network.sites import is_public


def masters_at_other_sites(hosts: Sequence[SurveyedHost], places: Sequence[Place]) -> list[str]:
    """Returns the new masters at sites without a master. In a new cluster, those outside the main site."""
    masters = [each for each in zip(hosts, places, strict=True) if MASTER in each[0].purpose.roles]

    def at_site_of(host: SurveyedHost, place: Place) -> set[str]:
        return {
            other.name
            for other, other_place in masters
            if other_place.site == place.site and len({host.site_label, other.site_label} - {""}) < 2
        }

    joined = {host.name for host, _ in masters if MASTER in host.purpose.installed}
    if masters and not joined:
        main = max(masters, key=lambda each: (len(at_site_of(*each)), not each[1].is_hub))
        joined = {main[0].name}
    return [host.name for host, place in masters if joined.isdisjoint(at_site_of(host, place))]


def is_beside_a_master(facts: MachineFacts, masters: Iterable[str]) -> bool:
    """Whether one of these HOST:PORT is on a machine's own private LAN. A VPN does not count."""
    own = facts.default_address or facts.address
    lan = None if is_public(own) else network_with(own, facts.networks)
    return lan is not None and any(network_with(host_and_port(each)[0], [lan]) for each in masters)
