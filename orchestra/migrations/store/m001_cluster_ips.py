"""0.3.0 stored a Service's cluster IPs unchecked. This keeps the first valid address of each IP family.

The cluster IP repair controller then allocates what is missing.
"""

from orchestra.migrations.store.migration import Migration
from orchestra.objects.kinds import SERVICE
from orchestra.objects.validation.addresses import family_of, ip_problem
from orchestra.objects.validation.service_addresses import HEADLESS
from orchestra.pb import core


def drop_invalid_addresses(service: core.Service) -> None:
    spec = service.spec
    if spec.clusterIP == HEADLESS:
        return
    stored = [text for text in dict.fromkeys((spec.clusterIP, *spec.clusterIPs)) if text]
    by_family: dict[str, str] = {}
    for text in stored:
        if not ip_problem(text):
            by_family.setdefault(family_of(text), text)
    if len(by_family) < len(stored):
        spec.clusterIPs[:] = by_family.values()
        spec.ClearField("clusterIP")
        if spec.clusterIPs:
            spec.clusterIP = spec.clusterIPs[0]


MIGRATION = Migration(converters={SERVICE: drop_invalid_addresses})
