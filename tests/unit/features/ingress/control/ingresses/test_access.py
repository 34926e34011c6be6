"""How the annotations for access control are translated, and which mistakes close an Ingress."""

import pytest

from orchestra.features.ingress.model.annotations.htpasswd import parse_htpasswd
from orchestra.features.ingress.model.annotations.parsing import parse_ingress_settings
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.backends import forwarding_backend
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule
from orchestra_agent.features.ingress.haproxy.policies.basic_auth import over_load_budget
from tests.unit.features.ingress.control.ingresses.passwords import HASHES, SLOW_HASH, password_secret
from tests.unit.features.ingress.control.ingresses.translating import Objects, global_settings
from tests.unit.features.ingress.control.leader import ingress, service

BASIC = {"auth_type": "basic", "auth_secret": "users"}


def parse(*objects, **annotations):
    return parse_ingress_settings(ingress("i", "a.org/ web", **annotations), Objects(*objects))


def secret(**data):
    return core.Secret(metadata={"namespace": "default", "name": "users"}, data=data)


@pytest.mark.parametrize(
    ("objects", "annotations", "reason"),
    [
        ([], BASIC, 'the Secret "users", which does not exist'),
        ([password_secret()], {"auth_secret": "users"}, "needs the annotation auth-type"),
        ([password_secret()], BASIC | {"auth_type": "digest"}, 'use "basic" over HTTPS'),
        ([password_secret(namespace="other")], BASIC | {"auth_secret": "other/users"}, "another namespace"),
        ([secret(ann=b"x")], BASIC, 'has no key "auth"'),
        ([secret(auth=b"# nobody\n")], BASIC, "no lines of the form USER:HASH"),
        ([secret(auth=b"ann:hunter2")], BASIC, "Line 1 has no password hash in a supported format"),
        (
            [password_secret({"ann": SLOW_HASH.replace("$10$", "$14$")})],
            BASIC,
            "cost 14, and the limit is 12",
        ),
        ([password_secret(dict.fromkeys(range(52), SLOW_HASH))], BASIC, "too long to load"),
        ([], {"whitelist_source_range": "10.0.0.0/8,10.0.0.256"}, "without '10.0.0.256'"),
        ([], {"denylist_source_range": ","}, "a list of 1 to 10000"),
        ([global_settings(whitelist_source_range="office")], {}, "The setting whitelist-source-range"),
        ([global_settings(global_auth_url="auth")], {}, "The setting global-auth-url"),
        ([global_settings(block_user_agents="~(")], {}, "no valid pattern"),
        ([], {"auth_url": "http://auth.sso.svc/"}, 'the namespace "sso" has no "auth"'),
        ([service("auth")], {"auth_url": "http://auth:4180/"}, 'Service "auth" (80), not 4180'),
        ([], {"auth_url": "http://pod.auth.sso.svc.cluster.local/"}, "a Service's name"),
        ([], {"auth_url": "https://auth.$host/"}, "a fixed name"),
        ([], {"auth_url": "http://$http_x_host/"}, "a fixed name"),
        ([], {"auth_url": "http://ann@auth.org/"}, "without a user name"),
        ([], {"auth_url": "http://localhost/"}, "loopback"),
        ([], {"auth_url": "http://[::1]/"}, "loopback"),
        ([], {"auth_url": "http://2130706433/"}, "has to be"),
        ([], {"auth_url": "http://auth.org/", "auth_response_headers": "a b"}, "at most 64 headers"),
        ([], {"auth_url": "http://auth.org/", "auth_proxy_set_headers": "extra"}, "does not exist"),
        ([], {"auth_url": "", "auth_signin": "https://auth.org/"}, "needs the annotation auth-url"),
        ([], {"auth_url": "http://auth.org/", "auth_cache_key": "$nothing"}, "auth-cache-key has to be"),
        ([], {"allowlist_source_range": "none"}, "without 'none'"),
        ([], {"satisfy": "both"}, "one of all, any"),
        ([], {"limit_rps": "10r/s"}, "limit-rps has to be a whole number"),
        ([global_settings(limit_req_status_code="200")], {"limit_rps": "1"}, "from 400 to 599"),
        ([global_settings(allowlist_source_range="10.0.0.0/8")], {}, "No setting has this name"),
    ],
)
def test_a_restriction_that_cannot_be_enforced_refuses_the_ingress(objects, annotations, reason):
    (refusal,) = parse(*objects, **annotations).refusals
    assert reason in refusal
    assert "hunter2" not in refusal


def test_annotations_that_restrict_nothing_leave_the_rule_plain():
    settings = parse(whitelist_source_range="0.0.0.0/0", auth_type="", auth_url="", limit_rps="0")
    assert (settings.rule.HasField("access"), settings.rule.HasField("limits")) == (False, False)
    assert settings.refusals == settings.warnings == []


@pytest.mark.parametrize("name", ["limit_whitelist", "limit_burst_multiplier"])
def test_an_invalid_adjustment_of_limits_refuses_only_an_ingress_with_a_limit(name):
    unlimited = parse(**{name: "office"})
    assert (unlimited.refusals, len(unlimited.warnings)) == ([], 1)
    assert parse(limit_rps="1", **{name: "office"}).refusals


def test_an_empty_annotation_does_not_hide_a_restriction_with_the_older_prefix():
    both = ingress("i", "a.org/ web", whitelist_source_range="")
    both.metadata.annotations["ingress.kubernetes.io/whitelist-source-range"] = "10.0.0.0/8"
    assert parse_ingress_settings(both, Objects()).rule.access.sources[0].ranges == ["10.0.0.0/8"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_an_htpasswd_file_may_have_any_encoding_and_comments(encoding, line_end):
    lines = ["# users", "", f"jürgen:{HASHES['apr1']}:a comment", f" bob:{HASHES['2y']} ", "bob:second line"]
    users, problem = parse_htpasswd(line_end.join(lines).encode(encoding))
    found = [(each.name.decode(), each.hash) for each in users]
    assert (found, problem) == ([("jürgen", HASHES["apr1"]), ("bob", HASHES["2y"])], "")


def test_a_bad_line_locks_out_only_its_user():
    file = b"j\xfcrgen:{PLAIN}sesame\r\neve:$argon2id$x\r\n"
    settings = parse(secret(auth=file), **BASIC)
    (user,) = settings.rule.access.basic.users
    assert (user.name, user.hash[:6]) == (b"j\xfcrgen", "{SSHA}")
    assert "users who cannot sign in. Line 2 has no password hash" in settings.warnings[0]
    settings = parse(secret(ann=HASHES["md5"].encode() + b"\n"), auth_secret_type="auth-map", **BASIC)
    assert [(each.name, each.hash) for each in settings.rule.access.basic.users] == [(b"ann", HASHES["md5"])]


@pytest.mark.parametrize(
    ("url", "destination", "host", "path"),
    [
        ("http://auth.sso.svc.cluster.local./a?b#c", "sso/auth:80", "auth.sso.svc.cluster.local", "/a?b"),
        ("http://auth.sso.svc.my.domain", "sso/auth:80", "auth.sso.svc.my.domain", "/"),
        ("http://auth.sso?x=$host", "sso/auth:80", "auth.sso", "/?x=${host}"),
        ("http://pods.$namespace.svc:9091/", "default/pods:80", "pods.default.svc", "/"),
        ("https://Auth.org/", "auth.org:443", "auth.org", "/"),
        ("http://[2001:db8::1]:81/", "2001:db8::1:81", "[2001:db8::1]", "/"),
        ("https://$host/oauth2/auth", "nodes/443", "${host}", "/oauth2/auth"),
        ("$scheme://$http_host$request_uri", "nodes/443", "${http_host}", "${request_uri}"),
        ("http://a.org/auth", "nodes/80", "a.org", "/auth"),
    ],
)
def test_where_an_auth_url_leads(url, destination, host, path):
    headless = service("pods", targetPort={"intVal": 9091})
    headless.spec.clusterIP = "None"
    external = parse(service("auth", "sso"), headless, auth_url=url).rule.access.external
    backend = external.destination.backend
    server = external.destination.outside_host or f"{backend.namespace}/{backend.service}"
    assert (external.destination.front or f"{server}:{backend.port}") == destination
    assert ({each.name: each.value for each in external.set_headers}["host"], external.path) == (host, path)


def test_the_url_for_signing_in_and_the_cache_durations():
    def external(**annotations):
        return parse(auth_url="http://auth.org", **annotations).rule.access.external

    back = "${scheme}://${http_host}${escaped_request_uri}"
    assert (
        external(auth_signin="/in?a=1", auth_signin_redirect_param="to").sign_in_url == f"/in?a=1&to={back}"
    )
    assert external(auth_signin="/in?rd=$escaped_request_uri").sign_in_url == "/in?rd=${escaped_request_uri}"
    durations = external(
        auth_cache_key="$host", auth_cache_duration="200 202 1h 30m, 401 5s, 1m"
    ).cache_seconds
    assert durations == {200: 5400, 202: 5400, 401: 5, 301: 60, 302: 60}


def compiled(namespace="default", **access):
    rule = routes.Rule(source=f"Ingress/{namespace}/i", access=access)
    return forwarding_backend(
        rule, routes.Backend(namespace=namespace, service="web", port=80), routes.Front()
    )


@pytest.mark.parametrize(
    "access",
    [
        {"sources": [{"ranges": ["fe80::1%a\nb"]}]},
        {"basic": {"users": [{"name": b"a\nb", "hash": HASHES["des"]}]}},
        {"basic": {"users": [{"name": b"a", "hash": HASHES["des"] + "\n"}]}},
        {"basic": {"realm": "a\r\nb"}},
        {"external": {"destination": {"front": "f"}, "path": "/\nbackend\x1fother"}},
        {"external": {"destination": {"front": "f"}, "response_headers": ["a\nb"]}},
        {"external": {"destination": {"front": "f"}, "set_headers": [{"name": "X_Orchestra_Hop"}]}},
        {"external": {"destination": {"outside_host": "a) b", "backend": {"port": 80}}}},
    ],
)
def test_the_agent_does_not_trust_the_texts_of_a_rule(access):
    with pytest.raises(UnservableRule):
        compiled(**access)


def test_a_namespace_loses_only_its_own_expensive_password_files():
    def users(namespace, count):
        listed = [{"name": b"%d" % number, "hash": SLOW_HASH} for number in range(count)]
        return compiled(namespace, basic={"users": listed})

    def dropped(backends):
        reasons = over_load_budget({each.rules: each.resources for each in backends})
        return [each.rules in reasons for each in backends]

    greedy = [users("greedy", count) for count in (20, 21, 22, 23)]
    assert dropped([users("full", 50), users("other", 49), *greedy]) == [False] * 4 + [True] * 2
    # The node's limit is reached only when many namespaces are close to theirs.
    assert dropped([users(f"n{count}", count) for count in range(45, 52)]) == [False] * 6 + [True]
