"""Whatever other namespaces add later, a protected rule keeps its requests, its sign-in path and its pods.

Random Ingresses go through the translation, the route table and the agent's isolation of hosts.
"""

import random

import pytest

from orchestra.features.ingress.control.ingresses.host_facts import HostFactIndex, fact_hosts
from orchestra.features.ingress.control.ingresses.translation import IngressDependencies, translate
from orchestra.features.ingress.control.route_table import RouteTable
from orchestra.features.ingress.model.path_patterns import pattern_for_prefix
from orchestra_agent.features.ingress.endpoints import endpoints
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, protected_ports, service_ports
from orchestra_agent.features.ingress.haproxy.tenancy import isolate_hosts
from orchestra_agent.features.ingress.protected_pods import withhold_protected_pods
from orchestra_agent.network.services.catalog import ServiceCatalog
from tests.unit.features.ingress.agent.test_protected_pods import HERE, POD, add_service, external_name
from tests.unit.features.ingress.control.leader import ingress, matching_rule
from tests.unit.features.ingress.control.test_route_table import drain

OWN_HOSTS = ["a.org", "a.org", "b.org"]
PATHS = [
    "/",
    "/a",
    "/a/",
    "/a/b",
    "/A",
    "/%61/b",
    "/ab",
    "/.*b",
    "/(a|b)/b+",
    "/(",
    "/o",
    "/o/auth",
    "/.well-known",
]
TYPES = ["Prefix", "Prefix", "Exact", "ImplementationSpecific"]
PROTECTIONS = [
    {"whitelist_source_range": "10.0.0.0/8"},
    {"auth_url": "https://$host/o/auth"},
    {"configuration_snippet": "return 403;"},
]
OTHER_ANNOTATIONS = [
    {"use_regex": "true"},
    {"rewrite_target": "/$1"},
    {"server_alias": "a.org,c.org"},
    {"from_to_www_redirect": "true"},
    {"app_root": "/x"},
    {"force_ssl_redirect": "true"},
    {"permanent_redirect": "https://x.org"},
]
URLS = [
    f"{scheme}://{host}{path}"
    for scheme in ("http", "https")
    for host in ("a.org", "b.org", "c.org")
    for path in ("/", "/a", "/A", "/a/", "/ab", "/a/b", "/a/b/b", "/b/b", "/.well-known/acme-challenge/t")
]


def random_ingress(rng, namespace, name, hosts, services, protection):
    paths = [
        f"{rng.choice(hosts)}{rng.choice(PATHS)} {rng.choice(services)} {rng.choice(TYPES)}"
        for _ in range(rng.randint(1, 3))
    ]
    annotations = dict(protection)
    for each in rng.sample(OTHER_ANNOTATIONS, rng.randint(0, 2)):
        annotations |= each
    default = rng.choice(services) if rng.random() < 0.2 else ""
    made = ingress(name, *paths, namespace=namespace, default=default, **annotations)
    made.spec.ingressClassName = rng.choice(["orchestra", "nginx", "traefik"])
    # An Ingress that is edited later may well be older than the protected one.
    made.metadata.creationTimestamp.seconds = random.Random(f"{namespace}/{name}").randrange(100)
    return made


class Cluster:
    def __init__(self):
        self.table = RouteTable()
        self.table.start_recording_seniority()
        self.facts = HostFactIndex()
        self.ingresses = {}
        self.entries = {}

    def apply(self, made):
        """Returns the hosts as an agent serves them."""
        namespace = made.metadata.namespace
        self.ingresses[namespace, made.metadata.name] = made
        # The second round gives the Ingresses of the namespace each other's facts.
        for key in [
            (namespace, made.metadata.name),
            *(each for each in self.ingresses if each[0] == namespace),
        ]:
            shared = self.facts.of_others(key, fact_hosts(self.ingresses[key]))
            translation = translate(self.ingresses[key], IngressDependencies({}, {}, shared))
            self.facts.replace(key, translation.host_facts)
            self.table.put(translation.routes)
        drain(self.table, self.entries)
        return isolate_hosts({key: entry.host for key, entry in self.entries.items()})


def outcome(hosts, url):
    """The rule for a request at its exact host, without the path, which yielding may narrow."""
    rule = matching_rule({key: host for key, host in hosts.items() if key[1][:1].isalpha()}, url)
    if rule is None or rule.path.value == pattern_for_prefix("/"):
        # The stand-in for the invalid pattern `/(` is meant to yield to other namespaces.
        return None
    return (rule.source, rule.HasField("protection"), rule.access, list(rule.backends), rule.redirect)


def check(seed):
    rng = random.Random(seed)
    cluster = Cluster()
    protection = rng.choice(PROTECTIONS)
    cluster.apply(random_ingress(rng, "bank", "open", OWN_HOSTS, ["web"], {}))
    own = random_ingress(rng, "bank", "admin", OWN_HOSTS, ["web"], protection)
    hosts = cluster.apply(own)
    before = {url: found for url in URLS if (found := outcome(hosts, url)) and found[1]}
    signing_in = {
        key[1] for key, host in hosts.items() for rule in host.rules if rule.access.HasField("external")
    }
    for _ in range(4):
        namespace = rng.choice(["one", "two"])
        names = [*OWN_HOSTS, "c.org", "www.a.org", "*.org", ""]
        made = random_ingress(
            rng,
            namespace,
            rng.choice("xy"),
            names,
            ["name", "address"],
            rng.choice([*PROTECTIONS, {}, {}, {}]),
        )
        hosts = cluster.apply(made)
        assert {url: outcome(hosts, url) for url in before} == before, seed
        for name in signing_in:
            rule = matching_rule(hosts, f"https://{name}/o/auth")
            assert rule is None or rule.source.startswith("Ingress/bank/"), seed
    if before:
        assert_no_foreign_rule_reaches_the_pods(hosts, seed)


def assert_no_foreign_rule_reaches_the_pods(hosts, seed):
    catalog = ServiceCatalog()
    add_service(catalog, "bank", "web", [POD[0]], selector={"app": "web"}, clusterIP="10.43.0.5")
    for namespace in ("one", "two"):
        add_service(catalog, namespace, "name", **external_name("web.bank.svc"))
        add_service(catalog, namespace, "address", **external_name("10.43.0.5"))
    found = {port: endpoints(catalog, port, HERE) for host in hosts.values() for port in service_ports(host)}
    protected = {port for host in hosts.values() for port in protected_ports(host)}
    desired = DesiredConfig(hosts=hosts, endpoints=found)
    served, _ = withhold_protected_pods(desired, protected, catalog, HERE.domain)
    assert not [port for port, addresses in served.endpoints.items() if addresses and port[0] != "bank"], seed


@pytest.mark.parametrize(
    "seeds", [[*range(30), 406], pytest.param(range(30, 1000), marks=pytest.mark.exhaustive)]
)
def test_no_later_ingress_weakens_a_protected_one(seeds):
    for seed in seeds:
        check(seed)
