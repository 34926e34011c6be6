import pytest

from orchestra.base.errors import TooManyRequests
from orchestra.pb import rbac
from orchestra.security.auth.limits import CallerLimits, CallerUsage
from orchestra.security.auth.model import EVERYTHING, UNSECURED, Attributes, User, service_account_user
from orchestra.security.auth.rules import allows, expand_rules

GET = Attributes("get", "", "pods", "default", "web")


def rule(**fields):
    return rbac.PolicyRule(**{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], **fields})


@pytest.mark.parametrize(
    ("fields", "asked", "allowed"),
    [
        ({}, GET, True),
        ({}, GET._replace(verb="list"), False),
        ({}, GET._replace(group="metrics.k8s.io"), False),
        ({}, GET._replace(subresource="log"), False),
        ({"resources": ["pods/log"]}, GET, False),
        ({"resources": ["*/log"]}, GET._replace(subresource="log"), True),
        ({"resources": ["*"]}, GET._replace(subresource="log"), True),
        ({"resources": ["pods/*"]}, GET._replace(subresource="log"), False),
        ({"resourceNames": ["web"]}, GET, True),
        ({"resourceNames": ["*"]}, GET, False),
        ({"resourceNames": [""]}, GET._replace(name=""), True),
        ({"verbs": ["*"], "resources": ["*"]}, EVERYTHING, False),
        ({"resources": ["*"]}, Attributes("get", path="/version"), False),
        ({"nonResourceURLs": ["/ver*"]}, Attributes("get", path="/version"), True),
    ],
)
def test_a_rule_means_what_it_does_in_kubernetes(fields, asked, allowed):
    assert allows([rule(**fields)], asked) == allowed


def test_a_rule_with_names_does_not_cover_one_without():
    named, every = [rule(resourceNames=["web"])], [rule()]
    assert [allows(every, right) for right in expand_rules(named)] == [True]
    assert [allows(named, right) for right in expand_rules(every)] == [False]


def test_a_caller_has_a_burst_and_then_its_rate():
    usage, ada = CallerUsage(CallerLimits(requests_per_second=4)), User("ada")
    for user in (*[ada] * 8, *[UNSECURED] * 100, *(User(str(number)) for number in range(3000))):
        usage.count_request(user, 10.0)
    with pytest.raises(TooManyRequests) as refused:
        usage.count_request(ada, 10.0)
    assert refused.value.retry_after_ms == 250
    usage.count_request(ada, 10.25)


def test_more_service_accounts_do_not_multiply_a_namespaces_share():
    usage = CallerUsage(CallerLimits(streams=1))
    for namespace, name in ("aa", "ab", "ac", "ad", "ba"):
        usage.open_stream(service_account_user(namespace, name))
    with pytest.raises(TooManyRequests, match="already has 4"):
        usage.open_stream(service_account_user("a", "e"))
    usage.close_stream(service_account_user("a", "a"))
    usage.open_stream(service_account_user("a", "e"))
