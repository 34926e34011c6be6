"""Traefik's annotations and custom resources: entry points, references, refusals, and the controller."""

import asyncio
import json

import pytest

from orchestra.apiserver.options import WriteOptions
from orchestra.features.diagnosis.control.route_checks.rules import match_rule, rules_of_ingress
from orchestra.features.ingress.model.annotations.parsing import messages_for_author, parse_ingress_settings
from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.objects.kinds import SERVICE
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.ingresses.traefik_objects import (
    annotated,
    resource,
    routed,
    traefik_definition,
)
from tests.unit.features.ingress.control.ingresses.translating import Objects, global_settings, translate_all
from tests.unit.features.ingress.control.leader import decide, ingress, leading, service

_CHALLENGE = "/.well-known/acme-challenge/token"
_USERS = {"users": b"admin:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="}
_ALLOW = {"ipAllowList": {"sourceRange": ["10.0.0.0/8"]}}
_PASSWORD = {"basicAuth": {"secret": "users"}}
_SSO = {"forwardAuth": {"address": "http://web/auth", "authResponseHeaders": ["X-User"]}}
_STRIP = {"stripPrefix": {"prefixes": ["/a"]}}
_REDIRECT = {"redirectRegex": {"regex": "a", "replacement": "b"}}


def secret(namespace="default"):
    return core.Secret(metadata={"namespace": namespace, "name": "users"}, data=_USERS)


def served(*objects):
    """Returns the hosts, and the messages of all problems."""
    entries, problems = translate_all(service("web"), service("api"), secret(), *objects)
    hosts = [unguard_rules(each.host) for each in entries if each.HasField("host")]
    return {(each.front, each.name, each.one_label): each for each in hosts}, [it.message for it in problems]


def both_schemes(hosts, url="a.org/"):
    return decide(hosts, f"http://{url}"), decide(hosts, f"https://{url}")


def rule_of(*objects):
    hosts, problems = served(*objects)
    assert problems == []
    return hosts["nodes/443", "a.org", False].rules[0]


def with_chain(*specs):
    middlewares = [resource(f"m{number}", **spec) for number, spec in enumerate(specs)]
    names = " ".join(f"default-{each.metadata.name}" for each in middlewares)
    return [*middlewares, routed("i", "a.org/ web", middlewares=names)]


@pytest.mark.parametrize(
    ("annotations", "answers", "problem"),
    [
        ({}, ("web:80", "web:80"), ""),
        ({"router_entryPoints": "websecure"}, (308, "web:80"), ""),
        ({"router_entrypoints": "web"}, ("web:80", 404), ""),
        ({"router_entrypoints": "web, websecure", "router_tls": "true"}, (308, "web:80"), ""),
        ({"router_tls": "false", "router_tls_domains_0_main": "a.org"}, ("web:80", "web:80"), ""),
        ({"router_tls_certresolver": "le"}, (308, "web:80"), "orchestra.dev/certificate"),
        ({"router_entrypoints": "internal"}, (503, 503), "Define it in the setting traefik-entry-points"),
        ({"router_entrypoints": "internal,websecure"}, (308, "web:80"), "Only the others are served"),
        ({"router_entrypoints": "web", "router_entryPoints": "websecure"}, (308, 503), "the same name"),
        ({"router_middleware": "default-auth@kubernetescrd"}, (503, 503), "may restrict access"),
        ({"router_middlewares": "auth@file"}, (503, 503), "Traefik's own configuration"),
        ({"router_middlewares": "auth"}, (503, 503), "NAMESPACE-NAME@kubernetescrd"),
        ({"router_middlewares": "default-auth@kubernetescrd"}, (503, 503), "which does not exist"),
        ({"router_tls_options": "default-mtls@kubernetescrd"}, (308, 503), "which does not exist"),
        ({"service_serversscheme": "https"}, ("web:80", "web:80"), "It belongs on the Service"),
        ({"frontend__entry__points": "http,https", "redirect__entry__point": "https"}, (302, "web:80"), ""),
        ({"auth__type": "basic"}, (503, 503), "is for Traefik 1"),
        ({"rule__type": "PathPrefixStrip"}, ("web:80", "web:80"), "`stripPrefix`"),
    ],
)
def test_the_annotations_of_an_ingress(annotations, answers, problem):
    hosts, problems = served(routed("i", "a.org/ web", **annotations))
    assert both_schemes(hosts) == answers
    assert [problem in each for each in problems] == ([True] if problem else [])


def test_no_other_route_serves_an_https_only_path_over_http():
    only = routed(
        "only", "a.org/admin api", "b.org/ api", f"c.org{_CHALLENGE} api", router_entrypoints="websecure"
    )
    everything = routed("all", "a.org/ api", "/ api")
    hosts, _ = served(only, everything, global_settings(no_tls_redirect_locations="/admin"))
    assert [decide(hosts, f"http://{url}") for url in ("a.org/admin", f"b.org{_CHALLENGE}")] == [308, 308]
    assert decide(hosts, f"http://c.org{_CHALLENGE}") == "api:80"


@pytest.mark.parametrize(("middlewares", "over_http"), [("", "api:80"), ("default-https", 301)])
def test_one_ingress_for_each_entry_point(middlewares, over_http):
    hosts, problems = served(
        resource("https", redirectScheme={"scheme": "https", "permanent": True}),
        routed("secure", "a.org/ web", router_entrypoints="websecure"),
        routed("plain", "a.org/ api", router_entrypoints="web", middlewares=middlewares),
    )
    assert (both_schemes(hosts), problems) == ((over_http, "web:80"), [])
    assert decide(hosts, f"http://a.org{_CHALLENGE}") == over_http


def test_an_administrator_defines_entry_points():
    made = routed("i", "a.org/ web", router_entrypoints="internal")
    settings = global_settings(traefik_entry_points="lan = http\ninternal=https 10.0.0.0/8, fd00::/8")
    assert sorted(rule_of(made, settings).access.sources[0].ranges) == ["10.0.0.0/8", "fd00::/8"]
    assert "only if the setting traefik-entry-points" in messages_for_author(made)[0]
    annotated(made, router_entrypoints="internal,lan")
    assert "Use one Ingress for each" in served(made, settings)[1][0]
    annotated(made, router_entrypoints="websecure")
    assert both_schemes(
        served(made, global_settings(traefik_entry_points="websecure=https 10.0.0/8"))[0]
    ) == (503, 503)


@pytest.mark.parametrize("of_class", ["traefik", "orchestra"])
def test_a_priority_decides_for_the_proxy_and_for_why(of_class):
    long = routed("long", "a.org/api/v1 api", of_class=of_class)
    short = routed("short", "a.org/ web", of_class=of_class, router_priority="100")
    assert decide(served(long, short)[0], "http://a.org/api/v1") == "web:80"
    long_rank, short_rank = (
        match_rule(rules_of_ingress(each)[0], 1, "/api/v1").rank for each in (long, short)
    )
    assert short_rank > long_rank


def test_the_annotations_of_a_service():
    def backend(of_class="traefik", port="http", **annotations):
        web = annotated(service("web"), **annotations)
        web.spec.ports[0].name = port
        web.spec.clusterIP = "10.43.0.9"
        return rule_of(web, routed("i", "a.org/ web", of_class=of_class)).backends[0]

    assert backend("orchestra", service_serversScheme="h2c").protocol == routes.Backend.H2C
    assert backend(port="https-ui").protocol == routes.Backend.HTTPS
    assert backend("orchestra", port="https-ui").protocol == routes.Backend.HTTP
    assert backend(service_passhostheader="false").filters.host == "10.43.0.9:80"
    guarded = [
        annotated(service("web"), service_middlewares="default-lan@kubernetescrd"),
        resource("lan", **_ALLOW),
    ]
    assert rule_of(*guarded, ingress("i", "a.org/ web")).access.sources
    assert "Use one Ingress for each" in served(*guarded, ingress("i", "a.org/ web", "a.org/api api"))[1][0]


@pytest.mark.parametrize(
    ("specs", "why"),
    [
        ([_STRIP, _SSO], "Put the authentication first"),
        ([_STRIP, _REDIRECT], "Put the redirect first"),
        ([_SSO, _PASSWORD], "Swap the two"),
        ([_SSO, _SSO], "asks only one"),
        ([_ALLOW, _REDIRECT, _PASSWORD], "between two middlewares"),
        ([_PASSWORD, {"rateLimit": {"average": 1}}, _SSO], "between two middlewares"),
        (
            [_SSO, {"inFlightReq": {"amount": 1, "sourceCriterion": {"requestHeaderName": "x-user"}}}],
            "earlier",
        ),
        (
            [{"ipAllowList": {"sourceRange": ["10.0.0.0/8"], "ipStrategy": {"depth": 1}}}],
            "use-forwarded-headers",
        ),
        ([{"ipAllowList": {}}], "ipAllowList.sourceRange has to be"),
        ([{"basicAuth": {"secret": "users", "newOption": 1}}], "the field basicAuth.newOption"),
        ([{"basicAuth": {"secret": "missing"}}], 'the Secret "missing" does not exist'),
        ([{"forwardAuth": {"address": "http://127.0.0.1/"}}], "loopback"),
        ([{"plugin": {"crowdsec": {}}}], "Plugins run only inside Traefik"),
        ([{"replacePathRegex": {"regex": "-", "replacement": "_"}}], "replaces only one match"),
        ([{"redirectRegex": {"regex": "(?=a)"}}], "redirectRegex.regex is not valid"),
        ([{"headers": {"customRequestHeaders": {"Content-Length": "1"}}}], "cannot have the header"),
        ([{"stripPrefix": {"prefixes": "/a"}}], "stripPrefix.prefixes has to be a list"),
        ([{"chain": {"middlewares": [{"name": "m0"}, {"name": "m0"}]}}], "a chain contains itself"),
        ([{"compress": {"\ud800": 1}}], "not printable"),
        ([_STRIP | _ALLOW], "exactly one type"),
    ],
)
def test_what_the_proxy_cannot_reproduce_is_refused(specs, why):
    hosts, problems = served(*with_chain(*specs))
    assert both_schemes(hosts) == (503, 503)
    (problem,) = problems
    assert why in problem


@pytest.mark.parametrize("value", [None, False, 0, 1.5, "", "\ud800", [], [None], [{}], {}, {"a": 1}])
def test_a_wrongly_typed_value_never_opens_an_ingress(value):
    for spec in (_ALLOW, _PASSWORD, _SSO):
        ((name, fields),) = spec.items()
        variants = [{name: value}, {name: fields | {"unknown": value}}]
        variants += ({name: fields | {field: value}} for field in fields)
        for variant in variants:
            settings = _settings("default-m", resource("m", **variant), secret(), service("web"))
            assert settings.refusals or settings.rule.HasField("access"), variant


def test_a_servers_transport_with_spiffe_is_refused():
    web = annotated(service("web"), service_serverstransport="default-t@kubernetescrd")
    assert "spiffe" in _settings("", web, resource("t", "ServersTransport", spiffe={})).refusals[0]


def test_the_usual_chain_for_single_sign_on_is_served():
    headers = {
        "headers": {"accessControlMaxAge": 100, "customRequestHeaders": {"X-Forwarded-Proto": "https"}}
    }
    sso = {"forwardAuth": {"address": "https://sso.example.org:8443/verify", "trustForwardHeader": True}}
    external = rule_of(
        *with_chain(_ALLOW, {"rateLimit": {"average": 9}}, headers, sso, _STRIP)
    ).access.external
    sent = {each.name: each.value for each in external.set_headers}
    assert (sent["host"], sent["x-forwarded-proto"]) == ("sso.example.org:8443", "https")
    assert external.destination.backend.tls.system_authorities


def _settings(reference, *objects, namespace="default"):
    made = routed("i", "a.org/ web", middlewares=reference, namespace=namespace)
    return parse_ingress_settings(made, Objects(*objects))


def test_another_namespace_has_to_share_its_secrets_and_credentials():
    token = {"headers": {"customRequestHeaders": {"X-Forwarded-Access-Token": "1"}}}
    cookie = {"headers": {"customResponseHeaders": {"Set-Cookie": "pass=1"}}}
    assert not _settings("ops-m", resource("m", namespace="ops", **_ALLOW)).refusals
    for spec in (_PASSWORD, token, cookie):
        chain = resource("all", namespace="ops", chain={"middlewares": [{"name": "m"}]})
        objects = [resource("m", namespace="ops", **spec), chain, secret("ops")]
        objects[0].metadata.annotations["orchestra.dev/trusted-namespaces"] = "blog, $(id)"
        own_chain = resource("own", chain={"middlewares": [{"name": "m", "namespace": "ops"}]})
        for reference in ("ops-m", "ops-all", "default-own"):
            (refusal,) = _settings(reference, *objects, own_chain).refusals
            assert "-n ops middlewares.traefik.io/m orchestra.dev/trusted-namespaces=blog,default`" in refusal
        assert not _settings(
            "ops-m", *objects, global_settings(allow_cross_namespace_resources="true")
        ).refusals
        chain.metadata.annotations["orchestra.dev/trusted-namespaces"] = "default"
        assert not _settings("ops-all", *objects).refusals


def test_sharing_a_middleware_approves_only_a_service_with_its_own_pods():
    middleware = resource("m", namespace="ops", **_SSO)
    web = service("web")
    web.metadata.namespace = "ops"
    web.spec.selector["app"] = "web"

    def is_approved():
        settings = _settings("ops-m", middleware, web)
        assert not settings.refusals
        return settings.rule.access.external.destination.is_approved

    assert not is_approved()
    middleware.metadata.annotations["orchestra.dev/trusted-namespaces"] = "*"
    assert is_approved()
    web.spec.type = "ExternalName"
    assert not is_approved()


def test_error_pages_of_a_third_namespace_need_the_global_setting():
    pages = service("pages")
    pages.metadata.namespace = "ops"
    middleware = resource(
        "m", errors={"status": [500], "service": {"namespace": "ops", "name": "pages", "port": 80}}
    )
    assert "allow-cross-namespace-resources" in _settings("default-m", middleware, pages).refusals[0]
    allowing = global_settings(allow_cross_namespace_resources="true")
    assert _settings("default-m", middleware, pages, allowing).rule.error_pages.backend.namespace == "ops"


def _created_at(seconds, obj):
    obj.metadata.creationTimestamp.seconds = seconds
    return obj


@pytest.mark.parametrize(
    ("owner", "name", "tenant", "decoy_name"), [("a-b", "c", "a", "b-c"), ("a", "b-c", "a-b", "c")]
)
def test_another_namespace_cannot_replace_or_break_a_middleware_by_an_ambiguous_name(
    owner, name, tenant, decoy_name
):
    def settings(*objects, reference="a-b-c", namespace="default"):
        made = _created_at(5, routed("i", "a.org/ web", middlewares=reference, namespace=namespace))
        namespaces = [core.Namespace(metadata={"name": each}) for each in (owner, tenant)]
        _created_at(6, namespaces[1])
        return parse_ingress_settings(made, Objects(*namespaces, *objects))

    real = resource(name, namespace=owner, **_ALLOW)
    decoy = _created_at(7, resource(decoy_name, namespace=tenant, compress={}))
    assert settings(real).rule.access.sources
    assert settings(real, decoy).rule.access.sources
    assert "and not the newer" in settings(real, decoy).warnings[0]
    # The real object has been deleted, and is then created again.
    assert settings(decoy).refusals
    _created_at(8, real)
    assert f"{owner}/{name}@kubernetescrd" in settings(real, decoy).refusals[0]
    assert settings(real, decoy, reference=f"{owner}/{name}").rule.access.sources
    assert settings(decoy, reference=f"{owner}/{name}").refusals
    assert settings(real, decoy, namespace=owner).rule.access.sources
    assert settings(_created_at(1, real), _created_at(2, decoy)).refusals


def test_a_shorter_namespace_cannot_stand_in_for_a_missing_middleware():
    namespaces = [core.Namespace(metadata={"name": name}) for name in ("a", "a-b")]
    assert _settings("a-b-c", *namespaces, resource("b-c", namespace="a", compress={})).refusals


def test_only_administrators_set_the_default_tls_option_for_other_namespaces():
    spec = {"clientAuth": {"secretNames": ["missing"]}}
    assert _settings("", resource("default", "TLSOption", namespace="kube-system", **spec)).refusals
    objects = Objects(resource("default", "TLSOption", namespace="tenant", **spec))
    for reference in ("", "default@kubernetescrd"):
        settings = parse_ingress_settings(routed("i", "a.org/ web", router_tls_options=reference), objects)
        assert (settings.refusals, len(settings.warnings)) == ([], 1)


async def test_the_controller_follows_middlewares_and_their_definitions():
    async with leading() as leader:
        objects = leader.objects
        agent = await leader.join("n1")
        await leader.create(service("web"), routed("i", "a.org/ web", middlewares="default-lan"))
        assert "CustomResourceDefinitions are not installed" in (await leader.events("i"))[0]

        def rule():
            return agent.hosts["nodes/80", "a.org", False].rules[0]

        await leader.create(traefik_definition("traefik.containo.us", "Middleware"))
        middleware = await objects.create(resource("lan", group="traefik.containo.us", **_ALLOW))
        await asyncio.sleep(1)
        assert rule().access.sources[0].ranges == ["10.0.0.0/8"]
        middleware.content = json.dumps({"spec": {"ipWhiteList": {"sourceRange": ["10.1.0.0/16"]}}}).encode()
        await objects.update(middleware)
        web = await objects.get(SERVICE, "default", "web")
        await objects.update(annotated(web, service_serversscheme="https"))
        await asyncio.sleep(1)
        assert rule().access.sources[0].ranges == ["10.1.0.0/16"]
        assert rule().backends[0].protocol == routes.Backend.HTTPS

        # Neither restarted informers nor a new leader send any other version of the route.
        versions = []
        take = agent._take
        agent._take = lambda entry, removed: (
            take(entry, removed),
            versions.append(rule().SerializeToString()),
        )
        expected = rule().SerializeToString()
        await leader.create(traefik_definition("traefik.containo.us", "TLSOption"))
        await leader.resign()
        await leader.lead()
        await asyncio.sleep(5)
        assert set(versions) == {expected}

        await objects.delete(objects.kinds.in_group("traefik.containo.us", "Middleware"), "default", "lan")
        await asyncio.sleep(1)
        assert agent.decide("http://a.org/") == 503

        await leader.create(traefik_definition("traefik.io", "IngressRoute"))
        warnings = []
        await objects.create(resource("r", "IngressRoute"), write_options=WriteOptions(warn=warnings.append))
        assert "Orchestra does not serve IngressRoutes" in warnings[0]
