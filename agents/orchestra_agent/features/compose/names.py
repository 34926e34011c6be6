"""Answers a Compose pod as Docker's DNS server would, with the containers on the pod's own networks.

Such a pod has `ndots:1`, and its namespace is the only domain of the cluster in its search list (see
`pod_model/spec/etc_files.py`). So a name arrives either as it was written, or with that domain. To keep the
cluster's other Services in reach, this module does the rest of Kubernetes' usual search.
"""

from collections.abc import Iterator
from ipaddress import ip_address
from typing import NamedTuple

from dns.rcode import Rcode
from dns.rdatatype import RdataType

from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core
from orchestra_agent.features.compose.directory import ComposeDirectory
from orchestra_agent.network.dns.hosts import cluster_ips, pack_addresses
from orchestra_agent.network.dns.messages import DnsAnswer, DnsQuestion, Name, is_valid_name, parse_name
from orchestra_agent.network.dns.zone import (
    Zone,
    answer_outside_zone,
    answer_with_pointer,
    parse_reverse_name,
)
from orchestra_agent.network.services.catalog import LocalComposePod


class ComposeNames(NamedTuple):
    """One client's view."""

    directory: ComposeDirectory
    client: LocalComposePod

    def look_up(self, question: DnsQuestion, zone: Zone, max_records: int) -> DnsAnswer | Name:
        """Returns the answer, or the name to look up as for any other client."""
        name = question.name
        address = parse_reverse_name(name)
        if question.type == RdataType.PTR and address:
            target = parse_name(self.directory.name_at(self.client, str(ip_address(address))))
            return answer_with_pointer(name, target) if target and is_valid_name(target) else name
        own_domain = zone.domain_of(self.client.summary.namespace)
        is_searched = len(name) > len(own_domain) and name[-len(own_domain) :] == own_domain
        short_name = name[: -len(own_domain)] if is_searched else name
        if not short_name or zone.is_cluster_name(short_name):
            return name
        # An alias such as example.org must not hide the real name's other records, as for an ACME client.
        is_for_address = question.type in (RdataType.A, RdataType.AAAA, RdataType.ANY)
        if is_for_address or (len(short_name) == 1 and question.type != RdataType.SRV):
            members = self.directory.find(self.client, b".".join(short_name).decode("latin-1"))
            if members:
                addresses = pack_addresses({each for member in members for each in member.pod.addresses})
                return answer_outside_zone(name, addresses, question.type, max_records)
        sees_all = self.directory.sees_all_services(self.client)
        is_hidden = False
        for namespace, labels in self._searches(short_name):
            services = zone.services_named(namespace, labels)
            full_name = (*labels, *zone.domain_of(namespace))
            if services and (sees_all or not all(map(_has_scoped_names, services))):
                return full_name if is_valid_name(full_name) else name
            is_hidden |= full_name == name and bool(services)
        return DnsAnswer(Rcode.NXDOMAIN, authoritative=True) if is_hidden else name

    def _searches(self, name: Name) -> Iterator[tuple[str, Name]]:
        """Yields the namespaces in which Kubernetes would look for a name, each with the name within it."""
        for namespace in self.client.namespaces:
            yield namespace, name
        labels = name[:-1] if name[-1] == b"svc" else name
        if len(labels) > 1:
            yield labels[-1].decode("latin-1"), labels[:-1]


def _has_scoped_names(service: core.Service) -> bool:
    """Whether a Service only gives names to a Compose service, for clients outside the projects."""
    return PROJECT_LABEL in service.metadata.labels and not cluster_ips(service)
