"""The published dashboard and the routes that require sign-in, on a leader: what is served, and what is refused."""

import pytest

from orchestra.features.ingress.model import route_revisions
from orchestra.features.sign_in.model.dashboard import DASHBOARD_KEY, URL_ANNOTATION
from orchestra.objects.kinds import INGRESS, SECRET
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY
from orchestra.objects.network.sign_in import SIGN_IN, SIGN_IN_TTL
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.gateways.planning import HTTP, TO_WEB, Plans
from tests.unit.features.ingress.control.ingresses.signing_in import KEYS, dashboard, keys_secret, protected
from tests.unit.features.ingress.control.ingresses.translating import translate_all
from tests.unit.features.ingress.control.leader import ingress, leading, matching_rule, service
from tests.waiting import until

PORTS = {"nodes/80": 80, "nodes/443": 443}


def root_ca(pem="authorities"):
    return core.ConfigMap(
        metadata={"namespace": "kube-system", "name": "kube-root-ca.crt"}, data={"ca.crt": pem}
    )


def served(url, *objects):
    """Returns the rule for a URL, and the messages of the refusals."""
    entries, problems = translate_all(service("web"), *objects)
    hosts = {
        (it.host.front, it.host.name, it.host.one_label): it.host for it in entries if it.HasField("host")
    }
    for host in hosts.values():
        route_revisions.unguard_rules(host)
    return matching_rule(hosts, url), [each.message for each in problems if each.reason == "Refused"]


def test_the_annotations_become_the_rules_settings():
    admits = " group:oidc:Domain Users,user:ada@example.com\nuser: bob, "
    rule, refusals = served(
        "https://a.org/", keys_secret(), protected("a", "a.org/ web", admits=admits, ttl="1h")
    )
    assert refusals == []
    assert rule.access.sign_in == routes.SignIn(
        url=KEYS.url,
        key=KEYS.proxy_key,
        users=["ada@example.com", "bob"],
        groups=["oidc:Domain Users"],
        ttl_seconds=3600,
    )
    assert rule.protection.service == "web"


@pytest.mark.parametrize(
    ("annotations", "reason"),
    [
        ({SIGN_IN: ""}, "is empty"),
        ({SIGN_IN: "true"}, "but has 'true'"),
        ({SIGN_IN: "false"}, "but has 'false'"),
        ({SIGN_IN: "any, user:ada"}, "but has 'any'"),
        ({SIGN_IN: "user:"}, "but has 'user:'"),
        ({SIGN_IN: "user:ada user:bob"}, "but has 'user:ada user:bob'"),
        ({SIGN_IN: "user:a\0b"}, "but has 'user:a\\x00b'"),
        ({SIGN_IN: ",".join(f"user:{number}" for number in range(201))}, "more than 200"),
        ({SIGN_IN: "any", SIGN_IN_TTL: "1m"}, "from 10m to 720h"),
        ({SIGN_IN: "any", SIGN_IN_TTL: "2 days"}, "from 10m to 720h"),
        ({SIGN_IN_TTL: "1h"}, f"needs {SIGN_IN}"),
        ({"orchestra.dev/signin": "any"}, f"Did you mean {SIGN_IN}?"),
        ({SIGN_IN: "any", "nginx.ingress.kubernetes.io/ssl-passthrough": "true"}, "ssl-passthrough"),
    ],
)
def test_an_application_that_cannot_be_protected_is_not_served(annotations, reason):
    application = ingress("a", "a.org/ web")
    application.metadata.annotations.update(annotations)
    rule, (refusal,) = served("https://a.org/", keys_secret(), application)
    assert (rule.answer.status, reason in refusal) == (503, True), refusal


def test_sign_in_needs_a_host():
    rule, refusals = served("https://a.org/", keys_secret(), protected("a", "/ web"))
    assert (rule.answer.status, refusals) == (503, [f"With the annotation {SIGN_IN}, each rule needs a host"])


def test_the_dashboard_leads_only_to_its_own_path_on_verified_masters():
    rule, refusals = served("https://dash.org/", dashboard(), root_ca())
    assert (refusals, rule.filters.path.prefix) == ([], "/dashboard")
    assert rule.backends[0].tls == routes.BackendTls(
        authorities=b"authorities", server_name="orchestra.cluster", no_http2=True
    )
    assert rule.HasField("protection")
    assert served("http://dash.org/", dashboard(), root_ca())[0].redirect.scheme == "https"
    for objects, reason in [
        ([dashboard()], "cluster secure"),
        ([dashboard("https://b.org"), root_ca()], "a host"),
    ]:
        rule, (refusal,) = served("https://dash.org/", *objects)
        assert (rule.answer.status, reason in refusal) == (503, True)


@pytest.mark.parametrize("path", ["/sign-in/callback web Exact", "/main.js web"])
def test_an_older_route_gets_no_requests_at_the_dashboards_host(path):
    older = ingress("older", f"dash.org{path}")
    newer = dashboard()
    newer.metadata.creationTimestamp.seconds = older.metadata.creationTimestamp.seconds + 1
    rule, _ = served(f"https://dash.org{path.split()[0]}", older, newer, root_ca())
    assert rule.source == "Ingress/kube-system/orchestra-dashboard"


async def test_the_keys_follow_the_provider_and_the_dashboard():
    provider = ""

    async def sign_in_provider():
        return provider

    async def settings_become(holds):
        def settings():
            rule = matching_rule(agent.hosts, "https://a.org/")
            return rule and (rule.answer.status or rule.access.sign_in)

        return await until(settings, holds)

    async with leading() as leader:
        leader.runner.control_plane.sign_in_provider = sign_in_provider
        agent = await leader.join("n1")
        agent.report = routes.ProxyReport(ports=PORTS, routes_revision=route_revisions.ROUTES_REVISION)
        await leader.create(service("web"), dashboard(), protected("a", "a.org/ web"))
        assert "needs a sign-in provider" in (await leader.events("a"))[0]
        provider = "first"
        first = await settings_become(lambda found: found != 503)
        assert (first.url, len(first.key)) == ("https://dash.org", 32)

        moved = {URL_ANNOTATION: "https://dash.org:8443"}
        await leader.objects.mutate(INGRESS, *DASHBOARD_KEY, lambda it: it.metadata.annotations.update(moved))
        assert (await settings_become(lambda found: found.url.endswith(":8443"))).key == first.key
        provider = "second"
        second = await settings_become(lambda found: found.key != first.key)
        await leader.objects.delete(SECRET, *SESSION_KEYS_KEY)
        await settings_become(lambda found: found != 503 and found.key != second.key)

        await leader.objects.delete(INGRESS, *DASHBOARD_KEY)
        await settings_become(lambda found: found == 503)


def test_a_gateways_route_that_cannot_be_protected_is_not_served():
    plans = Plans()
    plans.gateway(HTTP, "{name: tcp, port: 81, protocol: TCP}")
    spec = f"{{parentRefs: [{{name: g}}], hostnames: [a.test], rules: [{{{TO_WEB}}}]}}"

    def rule():
        (found,) = route_revisions.unguard_rules(plans.hosts()["a.test"]).rules
        return found

    plans.put("HTTPRoute", "r", spec, **{SIGN_IN: "user:ada"})
    assert not rule().backends
    assert "needs a sign-in provider" in str(plans.route_status())
    plans.session_keys = KEYS
    plans.changed("Secret", *SESSION_KEYS_KEY)
    assert (rule().access.sign_in.users, len(rule().backends)) == (["ada"], 1)
    plans.put("TCPRoute", "r", f"{{parentRefs: [{{name: g}}], rules: [{{{TO_WEB}}}]}}", **{SIGN_IN: "any"})
    assert "cannot enforce" in str(plans.route_status(kind="TCPRoute"))
    assert not plans.hosts("a/g/81")[""].stream.backends
