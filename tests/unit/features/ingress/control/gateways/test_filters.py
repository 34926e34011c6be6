"""The filters and settings of a route's rule that go beyond changing headers and paths."""

import pytest
from google.protobuf import text_format

from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.gateways.planning import HTTP, TO_WEB, Plans

WEB = "{name: web, port: 80}"
AUTH = f"{{type: ExternalAuth, externalAuth: {{protocol: HTTP, backendRef: {WEB}}}}}"


@pytest.fixture
def plans():
    made = Plans()
    made.gateway(HTTP)
    return made


def served_rule(plans):
    [rule] = unguard_rules(plans.hosts()[""]).rules
    return rule


def accepted_message(plans):
    return plans.route_status()["parents"][0]["conditions"][0]["message"]


def test_mirrors_keep_their_shares_and_an_invalid_one_is_left_out(plans):
    shares = ("", "percent: 0", "percent: 20", "percent: 100", "fraction: {numerator: 1, denominator: 3}")
    mirrors = [f"backendRef: {WEB}, {share}" for share in shares] + [
        "backendRef: {name: web, port: 80, namespace: b}"
    ]
    filters = ", ".join(f"{{type: RequestMirror, requestMirror: {{{each}}}}}" for each in mirrors)
    plans.route(f"filters: [{filters}], {TO_WEB}")
    rule = served_rule(plans)
    assert [(each.numerator, each.denominator) for each in rule.filters.mirrors] == [
        (0, 0),
        (20, 100),
        (0, 0),
        (1, 3),
    ]
    assert rule.backends[0].service == "web"
    assert plans.verdicts() == {"Accepted": "True/Accepted", "ResolvedRefs": "False/RefNotPermitted"}


@pytest.mark.parametrize(
    ("spec", "retry", "remark"),
    [
        ("retry: {}", "retries: 2", ""),
        ("retry: {attempts: 3, codes: [503, 500]}", "retries: 3 statuses: [500, 503]", ""),
        ("retry: {attempts: 11}", "retries: 10", "retry.attempts is lowered to 10"),
        (
            "retry: {codes: [429, 502]}",
            "retries: 2 statuses: 502",
            "the proxy cannot retry after the status 429",
        ),
        ("retry: {backoff: 1s}", "retries: 2", "retry.backoff has no effect"),
        ("retry: {attempts: 5}, timeouts: {request: 9s}", "retries: 5", ""),
        ("retry: {attempts: 5}, timeouts: {backendRequest: 2s}", "retries: 5 on_response_timeout: true", ""),
        ("retry: {attempts: 5}, timeouts: {request: 3s, backendRequest: 2s}", "retries: 5", ""),
        (
            "retry: {attempts: 5}, timeouts: {request: 7s, backendRequest: 2s}",
            "retries: 2 on_response_timeout: true",
            "retry.attempts is lowered to 2, so that",
        ),
    ],
)
def test_retry(plans, spec, retry, remark):
    plans.route(f"{spec}, {TO_WEB}")
    always = "on_connect_failure: true on_reset: true non_idempotent: true"
    assert served_rule(plans).retry == text_format.Parse(f"{always} {retry}", routes.Retry())
    _, _, said = accepted_message(plans).partition(". In spec.rules[0]: ")
    assert said.startswith(remark)
    assert bool(said) == bool(remark)


@pytest.mark.parametrize(
    ("spec", "max_age", "has_remark"),
    [
        ("", None, False),
        ("absoluteTimeout: 1h, cookieConfig: {lifetimeType: Permanent}", 3600, False),
        ("absoluteTimeout: 1h", None, True),
        ("type: Header, absoluteTimeout: 1h, cookieConfig: {lifetimeType: Permanent}", None, True),
    ],
)
def test_session_lifetime(plans, spec, max_age, has_remark):
    plans.route(f"sessionPersistence: {{{spec}}}, {TO_WEB}")
    affinity = served_rule(plans).balancing.affinity
    assert (affinity.max_age_seconds if affinity.HasField("max_age_seconds") else None) == max_age
    assert ("absoluteTimeout has no effect" in accepted_message(plans)) == has_remark


def test_each_rule_has_its_own_sessions(plans):
    plans.route(
        *(f"matches: [{{path: {{value: /{path}}}}}], sessionPersistence: {{}}, {TO_WEB}" for path in "ab")
    )
    assert len({rule.balancing.affinity.name for rule in plans.rules()}) == 2


@pytest.mark.parametrize(
    ("filters", "reason"),
    [
        ("{type: ExtensionRef}", "InvalidKind"),
        (AUTH.replace("HTTP", "GRPC"), "UnsupportedProtocol"),
        (AUTH.replace("HTTP", "HTTP, forwardBody: {maxSize: 1}"), "UnsupportedProtocol"),
        (f"{AUTH}, {AUTH}", "UnsupportedProtocol"),
        (AUTH.replace("web", "missing"), "BackendNotFound"),
    ],
)
@pytest.mark.parametrize(
    "where", ["filters: [FILTERS], " + TO_WEB, "backendRefs: [{name: web, port: 80, filters: [FILTERS]}]"]
)
def test_a_filter_that_may_guard_a_backend_is_never_skipped(plans, filters, reason, where):
    plans.route(where.replace("FILTERS", filters))
    assert plans.verdicts() == {"Accepted": "True/Accepted", "ResolvedRefs": f"False/{reason}"}
    assert not any(backend.service for backend in served_rule(plans).backends)
