"""The translation of canary Ingresses, and of the annotations for sessions, retries, CORS, errors and mirrors."""

import pytest

from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.ingresses.translating import global_settings, translate_all
from tests.unit.features.ingress.control.leader import ingress, service

SERVICES = (service("web"), service("next"), service("pages", "shared"))


def translated(*objects):
    """Returns the rules for HTTPS, and the problems as text."""
    entries, problems = translate_all(*SERVICES, *objects)
    rules = [rule for each in entries if each.host.front == "nodes/443" for rule in each.host.rules]
    return rules, "\n".join(f"{each.reason}: {each.message}" for each in problems)


def rule_of(*objects, path="a.org/ web", **annotations):
    rules, problems = translated(ingress("main", path, **annotations), *objects)
    return rules[-1], problems


def canary(name="canary", path="a.org/ next", **more):
    return ingress(name, path, canary="true", canary_weight="10", **more)


@pytest.mark.parametrize(
    ("other", "problem"),
    [
        (
            canary(path="a.org/other next"),
            "NoMainIngress: The canary gets no requests, because no main Ingress",
        ),
        (canary(path="a.org/ next Exact"), 'serves the Exact path "a.org/"'),
        (canary(namespace="shared", path="a.org/ pages"), 'in the namespace "shared"'),
        (
            canary(whitelist_source_range="10.0.0.0/8"),
            "would not enforce nginx.ingress.kubernetes.io/whitelist",
        ),
        (canary(enable_modsecurity="true"), "Refused"),
        (canary(path="a.org/ missing"), "BackendNotFound"),
    ],
)
def test_a_canary_that_cannot_be_joined_changes_no_route(other, problem):
    main = ingress("main", "a.org/ web")
    rules, problems = translated(other, main)
    assert rules == translated(main)[0]
    assert problem in problems


def test_the_oldest_canary_wins_and_may_repeat_the_access_control():
    ranges = {"whitelist_source_range": "10.0.0.0/8"}
    rule, problems = rule_of(canary("old", **ranges), canary("new", "a.org/ web"), **ranges)
    assert rule.canary.backend.service == "next"
    assert rule.access.sources
    assert problems.startswith("Conflict")
    assert 'the older canary "old"' in problems


def test_a_default_backend_has_a_canary_too():
    other = ingress("canary", default="next", canary="true", canary_weight="500", canary_weight_total="200")
    (rule,), problems = translated(ingress("main", default="web"), other)
    assert (rule.canary.backend.service, rule.canary.weight, rule.canary.total_weight) == ("next", 200, 200)
    assert not problems


@pytest.mark.parametrize(("behavior", "cookie"), [("sticky", "main"), ("legacy", "own")])
def test_a_canary_has_its_own_hashing_but_the_main_cookie(behavior, cookie):
    own = {"affinity": "cookie", "session_cookie_name": "own", "upstream_hash_by": "$uri"}
    other = canary(affinity_canary_behavior=behavior, **own)
    rule, _ = rule_of(other, affinity="cookie", session_cookie_name="main")
    assert rule.canary.backend.balancing.affinity.name == cookie
    assert rule.canary.backend.balancing.hash_key == "${uri}"


def test_an_invalid_header_pattern_chooses_nothing():
    rule, problems = rule_of(canary(canary_by_header="x", canary_by_header_pattern="a)|(b"))
    assert rule.canary.weight == 10
    assert not rule.canary.header.name
    assert "canary-by-header-pattern, which has to be a regular expression" in problems


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/", "/"),
        ("/a/b", "/a/b"),
        ("/a(/|$)(.*)", "/a"),
        ("/a/b.*", "/a"),
        ("/a/(.*)", "/a"),
        ("/(a|b)", "/"),
    ],
)
def test_a_cookies_path_covers_the_ingresss_path(path, expected):
    rule, _ = rule_of(path=f"a.org{path} web ImplementationSpecific", affinity="cookie", use_regex="true")
    assert rule.balancing.affinity.path == expected


def test_retries_combine_annotations_and_global_settings():
    assert not rule_of()[0].HasField("retry")
    off = rule_of(proxy_next_upstream="off")[0]
    assert off.HasField("retry")
    assert off.retry.retries == 0
    settings = global_settings(
        proxy_next_upstream_tries="0", retry_non_idempotent="true", load_balance="ewma"
    )
    rule, problems = rule_of(
        settings, proxy_next_upstream="timeout http_502 http_429", proxy_next_upstream_timeout="5"
    )
    assert rule.retry == routes.Retry(
        retries=10, on_connect_failure=True, statuses=[502], non_idempotent=True
    )
    assert rule.balancing.algorithm == routes.Balancing.LEAST_REQUESTS
    assert "ignores http_429" in problems


def test_an_invalid_origin_allows_nothing():
    rule, problems = rule_of(enable_cors="true", cors_allow_origin="example.org, HTTPS://B.org/")
    assert rule.filters.cors.origins == ["https://b.org"]
    assert "ignores the origin 'example.org'" in problems


def test_global_error_pages_yield_to_annotations():
    settings = global_settings(custom_http_errors="404,503", error_backend_service="shared/pages")
    rule, _ = rule_of(settings)
    assert rule.error_pages.backend.service == rule.backends[0].fallback.service == "pages"
    rule, _ = rule_of(settings, custom_http_errors="500")
    assert rule.error_pages.statuses == [500]
    assert not rule.backends[0].HasField("fallback")
    rule, _ = rule_of(settings, disable_proxy_intercept_errors="true", default_backend="next")
    assert not rule.HasField("error_pages")
    assert rule.backends[0].fallback.service == "next"


@pytest.mark.parametrize(
    ("annotations", "problem"),
    [
        ({"custom_http_errors": "404"}, "no Service has the pages"),
        ({"default_backend": "shared/pages"}, "of another namespace"),
        ({"mirror_target": "http://pages.shared.svc.cluster.local"}, 'a Service in the namespace "default"'),
        ({"mirror_target": "https://a.org$request_uri"}, "does not lead back to this proxy"),
        ({"upstream_hash_by": "$unknown"}, "without the variable $unknown"),
        ({"canary_weight": "10"}, "has no effect without canary"),
        ({"custom_http_errors": ""}, ""),
    ],
)
def test_an_unusable_annotation_leaves_a_plain_rule(annotations, problem):
    rule, problems = rule_of(**annotations)
    assert rule == rule_of(ssl_redirect="true")[0]
    assert problem in problems if problem else not problems
