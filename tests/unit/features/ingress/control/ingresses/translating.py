"""Translates a list of objects into the entries of the route table, without a control plane."""

from orchestra.features.ingress.control.ingresses.host_facts import HostFactIndex, fact_hosts
from orchestra.features.ingress.control.ingresses.problems import Problem
from orchestra.features.ingress.control.ingresses.translation import IngressDependencies, translate
from orchestra.features.ingress.control.route_table import RouteTable, SourceRoutes
from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.parsing import parse_proxy_options
from orchestra.features.ingress.model.annotations.traefik.names import identifiers_of
from orchestra.objects.kinds import CONFIG_MAP, INGRESS, SECRET, SERVICE, kind_of
from orchestra.pb import core, custom
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.test_route_table import drain


class Objects:
    """An ObjectLookup."""

    def __init__(self, *objects):
        self.custom = [each for each in objects if isinstance(each, custom.CustomObject)]
        built_in = (each for each in objects if not isinstance(each, custom.CustomObject))
        self.all = {(kind_of(each), each.metadata.namespace, each.metadata.name): each for each in built_in}

    def get_traefik(self, kind, identifier):
        return [
            each
            for each in self.custom
            if each.kind == kind
            and identifier in identifiers_of(kind, each.metadata.namespace, each.metadata.name)
        ]

    def get(self, kind, namespace, name):
        return self.all.get((kind, namespace, name))

    def of(self, kind):
        return [each for (its_kind, _, _), each in self.all.items() if its_kind is kind]


def global_settings(**data):
    """`_` in a setting's name is `-`."""
    metadata = {"namespace": CONFIG_MAP_KEY[0], "name": CONFIG_MAP_KEY[1]}
    return core.ConfigMap(metadata=metadata, data={key.replace("_", "-"): text for key, text in data.items()})


def translate_all(*objects, fronts=()) -> tuple[list[routes.Piece], list[Problem]]:
    """Returns the entries as an agent sees them, and all problems. An earlier Ingress counts as older."""
    lookup = Objects(*objects)
    table = RouteTable()
    config_map = lookup.get(CONFIG_MAP, *CONFIG_MAP_KEY)
    options, warnings = parse_proxy_options(config_map.data if config_map else {})
    table.set_proxy_options(options)
    table.put(SourceRoutes("IngressClass//orchestra", created=0, fronts=fronts))
    problems = [Problem("InvalidSetting", each) for each in warnings]
    facts = HostFactIndex()

    def translate_one(ingress):
        namespace = ingress.metadata.namespace
        services = {it.metadata.name: it for it in lookup.of(SERVICE) if it.metadata.namespace == namespace}
        certificates = {}
        for tls in ingress.spec.tls:
            secret = lookup.get(SECRET, namespace, tls.secretName)
            certificates[tls.secretName] = check_tls_secret(secret) if secret else "The Secret does not exist"
        key = namespace, ingress.metadata.name
        shared = facts.of_others(key, fact_hosts(ingress))
        translation = translate(ingress, IngressDependencies(services, certificates, shared, lookup))
        facts.replace(key, translation.host_facts)
        return translation

    # The first round finds the facts that the Ingresses of a host share.
    for index, ingress in enumerate(lookup.of(INGRESS)):
        ingress.metadata.creationTimestamp.seconds = index + 1
        translate_one(ingress)
    for translation in map(translate_one, lookup.of(INGRESS)):
        table.put(translation.routes)
        problems += translation.problems
    return list(drain(table, {}).values()), problems
