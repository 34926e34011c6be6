"""No namespace can weaken another's protection, or use protection against another namespace."""

import asyncio

import pytest

from orchestra.features.ingress.control.ingresses.translation import IngressDependencies, translate
from orchestra.features.ingress.control.route_table import (
    HostKey,
    HostPart,
    RouteTable,
    SourceRoutes,
    rank_rule,
    tenancy,
)
from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from orchestra.objects.kinds import INGRESS
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.ingresses.translating import Objects, global_settings
from tests.unit.features.ingress.control.leader import decide, ingress, leading, service
from tests.unit.features.ingress.control.test_route_table import drain
from tests.unit.features.ingress.control.tls import pair, secret

ALLOW_LIST = {"whitelist_source_range": "10.0.0.0/8"}
OAUTH = {"auth_url": "https://$host/oauth2/auth", "auth_signin": "https://$host/oauth2/start"}
REGEX = {"use_regex": "true"}
PAIR = pair("a.org")


class Cluster:
    """A route table that gets one change at a time. Each path leads to a Service named after its Ingress."""

    def __init__(self, *objects):
        self.table = RouteTable()
        self.table.start_recording_seniority()
        self.objects = Objects(*objects)
        self.entries = {}
        self.created = {}

    def apply(self, name, *paths, trusts="", **annotations):
        """`name` is NAMESPACE/NAME, and a path is "HOST/PATH [TYPE]"."""
        namespace, _, short = name.partition("/")
        lines = [" ".join([path.split()[0], short, *path.split()[1:]]) for path in paths]
        made = ingress(short, *lines, namespace=namespace, **annotations)
        made.metadata.annotations["orchestra.dev/trusted-namespaces"] = trusts
        made.metadata.creationTimestamp.seconds = self.created.setdefault(name, len(self.created))
        certificates = {
            it.secretName: check_tls_secret(secret("tls", *PAIR, namespace=namespace)) for it in made.spec.tls
        }
        self.put(translate(made, IngressDependencies({}, certificates, objects=self.objects)).routes)

    def put(self, source_routes):
        self.table.put(source_routes)
        drain(self.table, self.entries)

    def __getitem__(self, url):
        hosts = {key: entry.host for key, entry in self.entries.items() if entry.HasField("host")}
        found = decide(hosts, url if "://" in url else f"http://{url}")
        return found.removesuffix(":80") if isinstance(found, str) else found

    def overlaps(self, name):
        found = self.table.conflicts_of(f"Ingress/{name}")
        return {(each.overlap and each.overlap.name, each.winner.partition("/")[2]) for each in found}


@pytest.fixture
def cluster():
    return Cluster()


@pytest.mark.parametrize("protection", [ALLOW_LIST, OAUTH, {"auth_type": "basic", "auth_secret": "missing"}])
@pytest.mark.parametrize(
    ("path", "annotations"),
    [
        ("a.org/admin/users", {}),
        ("a.org/admin/users Exact", {}),
        ("a.org/admin", {}),
        ("a.org/%61dmin/users", {}),
        ("a.org/admin/u ImplementationSpecific", {}),
        ("a.org/ADMIN/users", REGEX),
        ("a.org/.*/users ImplementationSpecific", REGEX),
        (r"a.org/x\Q(\E|/admin/users ImplementationSpecific", REGEX),
        ("a.org/(invalid-and-long ImplementationSpecific", REGEX),
        ("a.org/admin/users", ALLOW_LIST),
        ("a.org/admin/users", {"auth_type": "unknown"}),
        ("a.org/admin/users", {"permanent_redirect": "https://evil.org"}),
        ("evil.org/admin/users", {"server_alias": "a.org"}),
        ("www.a.org/", {"from_to_www_redirect": "true"}),
        ("*.org/admin/users", {}),
        ("/admin/users", {"default": "evil"}),
    ],
)
def test_an_older_ingress_that_is_edited_takes_no_protected_request(cluster, protection, path, annotations):
    cluster.apply("evil/evil", "a.org/harmless")
    cluster.apply("bank/admin", "a.org/admin", **protection)
    before = cluster["a.org/admin/users"]
    assert before == (503 if "auth_type" in protection else "admin")
    cluster.apply("evil/evil", "a.org/harmless", path, **annotations)
    assert cluster["a.org/admin/users"] == cluster["https://a.org/admin/users"] == before
    assert not cluster.overlaps("bank/admin")


def test_a_pattern_keeps_its_other_requests_and_its_groups(cluster):
    cluster.apply("bank/admin", "a.org/admin", **ALLOW_LIST)
    cluster.apply("blog/site", "a.org/blog")
    cluster.apply("blog/css", r"a.org/(.*)\.css ImplementationSpecific", rewrite_target="/$1")
    assert [cluster[f"a.org/{each}/a.css"] for each in ("admin", "blog", "administer")] == [
        "admin",
        "css",
        "css",
    ]
    assert cluster.overlaps("blog/css") == {("YIELDS_TO_PROTECTION", "bank/admin")}


def test_a_route_of_the_gateway_api_yields_too(cluster):
    cluster.apply("bank/admin", "a.org/", **ALLOW_LIST)
    rule = routes.Rule(
        source="HTTPRoute/evil/r", path={"value": "/x"}, backends=[{"service": "evil", "port": 80}]
    )
    cluster.put(SourceRoutes(rule.source, -1, {HostKey("nodes/80", "a.org"): HostPart([rank_rule(rule)])}))
    assert cluster["a.org/x"] == "admin"


def test_who_may_add_a_path_below_a_protected_one():
    cluster = Cluster(global_settings(trusted_namespaces="ops"))
    cluster.apply("bank/app", "a.org/", trusts="friend", **ALLOW_LIST)
    for namespace in ("bank", "friend", "ops", "kube-system", "evil"):
        cluster.apply(f"{namespace}/hook", f"a.org/{namespace}")
        assert cluster[f"a.org/{namespace}"] == ("app" if namespace == "evil" else "hook")
        cluster.apply(f"{namespace}/solver", f"a.org/.well-known/acme-challenge/{namespace} Exact")
        assert (cluster[f"a.org/.well-known/acme-challenge/{namespace}"] == "solver") == (namespace != "evil")
    cluster.apply("evil/hook", "a.org/bank/x")
    assert cluster["a.org/bank/x"] == "hook"
    assert cluster.overlaps("evil/hook") == {("YIELDS_TO_PROTECTION", "bank/app")}
    cluster.apply("bank/app", "a.org/", **ALLOW_LIST)
    assert cluster["a.org/friend"] == "app"


def test_global_address_ranges_and_rate_limits_are_no_protection():
    cluster = Cluster(global_settings(denylist_source_range="192.0.2.0/24"))
    cluster.apply("one/app", "a.org/", limit_rps="5")
    cluster.apply("two/blog", "a.org/blog")
    assert cluster["a.org/blog"] == "blog"


@pytest.mark.parametrize("annotations", [{}, ALLOW_LIST])
def test_a_waiting_rule_does_not_get_ahead_when_the_protected_path_is_edited(cluster, annotations):
    cluster.apply("evil/first", "a.org/harmless", **annotations)
    cluster.apply("evil/evil", "a.org/other")
    cluster.apply("bank/admin", "a.org/admin", **ALLOW_LIST)
    cluster.apply("evil/evil", "a.org/admin/users")
    cluster.apply("bank/admin", "a.org/admin", **ALLOW_LIST, **REGEX)
    assert cluster["a.org/admin/users"] == "admin"


def test_protection_takes_nothing_from_those_who_were_there_first(cluster):
    cluster.apply("evil/evil", "evil.org/")
    cluster.apply("shop/web", "a.org/api", "a.org/static")
    cluster.apply("evil/evil", "a.org/", "a.org/api", **ALLOW_LIST)
    assert cluster["a.org/api"] == cluster["a.org/static"] == "web"
    assert ("PRECEDES_PROTECTION", "shop/web") in cluster.overlaps("evil/evil")
    cluster.apply("shop/web", "a.org/api", "a.org/api/v2", "a.org/new")
    assert cluster["a.org/api/v2"] == cluster["a.org/new"] == "web"
    assert not cluster.overlaps("shop/web")


def test_a_protected_rule_that_yields_leaves_its_requests_to_no_open_rule_of_its_own(cluster):
    cluster.apply("shop/root", "a.org/")
    cluster.apply("shop/open", "a.org/z/application")
    cluster.apply("evil/evil", "a.org/z", **ALLOW_LIST)
    cluster.apply("shop/admin", "a.org/.*/administration ImplementationSpecific", **ALLOW_LIST, **REGEX)
    assert (cluster["a.org/x/administration"], cluster["a.org/x"]) == ("admin", "root")
    assert cluster["a.org/z/application/administration"] != "open"


def test_the_sign_in_service_of_another_namespace_works_and_cannot_be_replaced(cluster):
    cluster.apply("evil/evil", "evil.org/")
    cluster.apply("auth/proxy", "a.org/oauth2")
    cluster.apply("bank/app", "a.org/", **OAUTH)
    cluster.apply("bank/other", "b.org/", auth_url="https://a.org/oauth2/auth")
    for path in ("/oauth2", "/oauth2/auth Exact", "/oauth2/callback", "/o ImplementationSpecific", "/other"):
        cluster.apply("evil/evil", f"a.org{path}")
        assert (cluster["a.org/oauth2/auth"], cluster["a.org/oauth2/callback"]) == ("proxy", "proxy")
        assert cluster["a.org/other"] == "app"
    assert not cluster.overlaps("bank/app")
    assert not cluster.overlaps("auth/proxy")


@pytest.mark.parametrize("protected", ["a.org/", "a.org/admin"])
def test_a_sign_in_service_that_comes_later_has_to_be_trusted(cluster, protected):
    cluster.apply("bank/app", protected, **OAUTH)
    cluster.apply("auth/proxy", "a.org/oauth2")
    assert cluster["a.org/oauth2/auth"] != "proxy"
    assert cluster.overlaps("bank/app") == {("UNTRUSTED_SIGN_IN_SERVICE", "auth/proxy")}
    cluster.apply("bank/app", protected, trusts="auth", **OAUTH)
    assert cluster["a.org/oauth2/auth"] == "proxy"
    assert not cluster.overlaps("bank/app")
    assert not cluster.overlaps("auth/proxy")


@pytest.mark.parametrize("own", ["a.org/", "b.org/"])
def test_no_later_namespace_gets_a_sign_in_path_that_has_no_rule_of_its_own(cluster, own):
    cluster.apply("bank/proxy", own)
    cluster.apply("bank/app", "a.org/admin", **OAUTH)
    before = cluster["a.org/oauth2/auth"]
    for path in (
        "/oauth2/auth Exact",
        "/oauth2",
        "/o ImplementationSpecific",
        "/",
        "/.*h ImplementationSpecific",
    ):
        cluster.apply("evil/evil", f"a.org{path}", **(REGEX if "*" in path else {}))
        assert cluster["a.org/oauth2/auth"] == before
    assert cluster["a.org/other-path"] == "evil"
    assert cluster.overlaps("evil/evil") == {("RESERVED_SIGN_IN_PATH", "bank/app")}


def test_no_default_backend_answers_for_a_missing_sign_in_service(cluster):
    cluster.apply("evil/evil", default="evil")
    cluster.apply("bank/app", "a.org/admin", **OAUTH)
    assert (cluster["a.org/oauth2/auth"], cluster["a.org/other"]) == (503, "evil")


def test_a_sign_in_path_is_not_reserved_against_those_who_were_there_first(cluster):
    cluster.apply("shop/open", "a.org/")
    cluster.apply("evil/evil", "a.org/harmless", auth_url="https://$host/admin/users")
    cluster.apply("shop/admin", "a.org/admin", **ALLOW_LIST)
    assert cluster["a.org/admin/users"] == "admin"


def test_a_sign_in_service_on_another_host_cannot_be_replaced(cluster):
    cluster.apply("evil/evil", "auth.org/harmless")
    cluster.apply("auth/portal", "auth.org/")
    cluster.apply("bank/app", "a.org/", auth_url="https://auth.org/api/verify")
    cluster.apply("evil/evil", "auth.org/harmless", "auth.org/api/verify Exact")
    assert cluster["https://auth.org/api/verify"] == "portal"
    assert cluster.overlaps("evil/evil") == {("YIELDS_TO_SIGN_IN", "auth/portal")}
    cluster.apply("bank/app", "a.org/")
    assert cluster["https://auth.org/api/verify"] == "evil"


def test_a_client_cannot_choose_the_host_that_admits_it(cluster):
    cluster.apply("bank/named", "a.org/", default="named", **OAUTH)
    assert (cluster["a.org/"], cluster["evil.org/"]) == ("named", 404)
    cluster.apply("bank/nameless", "/", **OAUTH)
    assert cluster["evil.org/"] == 503
    cluster.apply("bank/wildcard", "*.b.org/", **OAUTH)
    assert cluster.entries["nodes/443", "*.b.org", True].host.rules[0].protection.asks_request_host


def test_a_protected_host_keeps_its_certificate(cluster):
    cluster.apply("evil/evil", "a.org/harmless")
    cluster.apply("bank/app", "a.org/app", tls={"tls": ["a.org"]}, **ALLOW_LIST)
    cluster.apply("evil/evil", "a.org/harmless", tls={"tls": ["a.org"]})
    assert cluster.entries["nodes/443", "a.org", False].host.certificate == "bank/tls"


def test_passthrough_is_not_imposed_on_those_who_were_there_before_it(cluster):
    cluster.apply("evil/evil", "a.org/harmless")
    cluster.apply("bank/app", "a.org/app", **ALLOW_LIST)
    cluster.apply("evil/evil", "a.org/", ssl_passthrough="true")
    assert not cluster.entries["nodes/443", "a.org", False].host.HasField("stream")

    cluster.apply("bank/own", "b.org/", ssl_passthrough="true")
    cluster.apply("evil/evil", "b.org/", ssl_passthrough="true")
    assert cluster.entries["nodes/443", "b.org", False].host.stream.source == "Ingress/bank/own"


@pytest.mark.parametrize(("snippet", "served"), [("return 403;", "app"), ("add_header A b;", "blog")])
def test_a_snippet_protects_if_it_can_refuse_a_request(cluster, snippet, served):
    cluster.apply("one/app", "a.org/", configuration_snippet=snippet)
    cluster.apply("two/blog", "a.org/blog")
    assert cluster["a.org/blog"] == served


def test_many_rules_push_no_protected_rule_out(cluster, monkeypatch):
    monkeypatch.setattr("orchestra.features.ingress.control.route_table.merging.RULES_PER_HOSTNAME_MAX", 20)
    monkeypatch.setattr(tenancy, "_COMPARISONS_MAX", 5)
    cluster.apply("evil/evil", "a.org/harmless", **ALLOW_LIST)
    cluster.apply("bank/open", "a.org/")
    cluster.apply("bank/admin", "a.org/admin", **ALLOW_LIST)
    for count in (17, 19):
        cluster.apply("evil/evil", *(f"a.org/admin/{index}" for index in range(count)), **ALLOW_LIST)
        assert {cluster[f"a.org/admin/{index}"] for index in range(count)} == {"admin"}


async def test_a_new_leader_knows_who_came_first():
    async with leading() as leader:
        agent = await leader.join("n1")
        await leader.create(
            core.Namespace(metadata={"name": "evil"}),
            service("evil", "evil"),
            service("web"),
            ingress("old", "evil.org/ evil", namespace="evil"),
            ingress("web", "a.org/ web", **ALLOW_LIST),
        )
        await leader.resign()
        edited = ingress("old", "a.org/x evil", namespace="evil")
        await leader.objects.mutate(INGRESS, "evil", "old", lambda found: found.spec.CopyFrom(edited.spec))
        await leader.lead()
        assert await leader.events("old", "evil") == [
            "ProtectedPath: The path /x of a.org gets none of the requests that the Ingress default/web matches, "
            "because that was there first and restricts access. To share them, add evil to its annotation "
            "orchestra.dev/trusted-namespaces"
        ]
        assert agent.decide("http://a.org/x") == "web:80"

        await leader.objects.delete(INGRESS, "default", "web")
        await asyncio.sleep(1)
        assert agent.decide("http://a.org/x") == "evil:80"
        seniority = leader.runner.control_plane.edge.actor.table.seniority
        assert not seniority.lists
        assert not seniority.unsaved


async def test_an_alias_never_has_the_open_paths_without_the_protected_ones():
    async with leading() as leader:
        agent = await leader.join("n1")
        await leader.create(
            ingress("open", "a.org/ open"), ingress("admin", "a.org/admin admin", **ALLOW_LIST)
        )
        seen = set()
        take = agent._take

        def take_and_request(entry, removed):
            take(entry, removed)
            seen.add(agent.decide("http://alias.org/admin"))

        agent._take = take_and_request
        key = "nginx.ingress.kubernetes.io/server-alias"
        for name, alias in (("open", "alias.org"), ("open", ""), ("admin", "alias.org"), ("admin", "")):
            await leader.objects.mutate(
                INGRESS,
                "default",
                name,
                lambda found, alias=alias: found.metadata.annotations.update({key: alias}),
            )
            await asyncio.sleep(1)
            assert agent.decide("http://alias.org/") == ("open:80" if alias else 404)
        assert seen == {"admin:80", 404}
