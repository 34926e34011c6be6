"""Decides, without I/O, whether a new master takes the cluster's Secrets to another site."""

from collections.abc import Sequence

from orchestra.features.mesh.hosts.topology import SurveyedHost
from orchestra.hosts.fleet.plans import Place
from orchestra.hosts.services.layout import MASTER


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
