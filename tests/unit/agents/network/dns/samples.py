"""A catalog of Services and replies of resolvers, for the tests and the fuzz targets of the DNS server."""

import dns.message
import dns.rcode
import dns.rrset

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.network.services.catalog import ServiceCatalog

NETWORK = wire.ClusterNetwork(
    pod_cidrs=["10.244.0.0/16"], service_cidrs=["10.96.0.0/16", "fd96::/112"], domain="k.test"
)
OWN = "127.0.9.1"
WEB = "web.shop.svc.k.test."


def service(name, *ips, namespace="shop", **spec):
    spec = {"clusterIP": ips[0] if ips else "", "clusterIPs": ips, **spec}
    return core.Service(metadata={"name": name, "namespace": namespace}, spec=spec)


def alias(name, target):
    return service(name, type="ExternalName", externalName=target)


def endpoint(address, hostname="", **conditions):
    return {"addresses": [address], "hostname": hostname, "conditions": conditions}


def slice_of(name, *endpoints, suffix=""):
    meta = {"name": name + suffix, "namespace": "shop", "labels": {"kubernetes.io/service-name": name}}
    return discovery.EndpointSlice(metadata=meta, endpoints=endpoints, ports=[{"name": "sql", "port": 5432}])


def shop():
    """A catalog with a Service of each sort."""
    catalog = ServiceCatalog()
    ports = [{"name": "http", "port": 80}, {"name": "quic", "port": 443, "protocol": "UDP"}]
    for each in (
        service("web", "10.96.0.10", "fd96::a", ports=ports),
        service("plain", "10.96.0.11", ports=[{"port": 80}]),
        service("db", "None"),
        service("down", "None"),
        service("early", "None", publishNotReadyAddresses=True),
        alias("www", WEB),
        alias("dangling", "gone.shop.svc.k.test"),
        alias("circle", "circle.shop.svc.k.test"),
        alias("long", "a" * 64 + ".example"),
        alias("outside", "a.example"),
    ):
        catalog.set_service(each)
    for each in (
        slice_of(
            "db",
            endpoint("10.244.0.2", "db-0"),
            endpoint("10.244.0.3"),
            endpoint("10.244.0.4", "db-2", ready=False),
        ),
        slice_of("db", endpoint("fd44::2", "db-0"), suffix="-v6"),
        slice_of("db", endpoint("10.244.0.3"), endpoint("a.example"), suffix="-more"),
        slice_of("down", endpoint("10.244.0.5", ready=False)),
        slice_of("early", endpoint("10.244.0.6")),
        slice_of("web", endpoint("10.244.0.7")),
    ):
        catalog.set_slice(each)
    return catalog


def reply_with(query, *records, code="NOERROR", ttl=60):
    """records: as "A 192.0.2.1". An SOA goes into the authority section."""
    reply = dns.message.make_response(query)
    reply.set_rcode(dns.rcode.from_text(code))
    for record in records:
        section = reply.authority if record.startswith("SOA") else reply.answer
        section.append(dns.rrset.from_text(query.question[0].name, ttl, "IN", *record.split(" ", 1)))
    return reply.to_wire(max_size=65535)
