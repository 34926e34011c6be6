"""What is recorded about a cluster: the places of its nodes, scopes, and the policy."""

from ipaddress import ip_network

import pytest

from orchestra.migrations.store.m007_exposure_policy import inherited_policy
from orchestra.objects.exposure import policy
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL, public_address_of, site_names
from orchestra.objects.exposure.scopes import ScopeRecord
from orchestra.objects.network.sites import SITE_LABEL, UPLINK_ANNOTATION
from orchestra.pb import core
from tests.unit.objects.exposure.places import CLOUD, FORWARDED, HOME, NEW, PI, UPGRADED, VM


@pytest.mark.parametrize(
    ("label", "uplink", "expected"),
    [
        ("", "", {"default"}),
        ("", "site=vm interface=203.0.113.5/24", {"vm"}),
        ("home", "site=default", {"home", "default"}),
        ("", "interface=10.0.0.1/8", {"default"}),
        ("home", "site=a,b", {"home"}),
        ("home", "site=a\na.org=public", {"home"}),
        ("home", f"site={'a' * 64}", {"home"}),
    ],
)
def test_a_site_is_known_by_its_label_and_by_the_masters_choice(label, uplink, expected):
    node = core.Node(metadata={"labels": {SITE_LABEL: label}, "annotations": {UPLINK_ANNOTATION: uplink}})
    assert site_names(node) == expected


@pytest.mark.parametrize(
    ("label", "addresses", "expected"),
    [
        ("own", {"InternalIP": "10.0.0.1"}, "own"),
        ("none", {"InternalIP": "203.0.113.5"}, "none"),
        ("", {"InternalIP": "203.0.113.5"}, "own"),
        ("other", {"InternalIP": "10.0.0.1", "ExternalIP": "203.0.113.5"}, "forwarded"),
        ("", {"InternalIP": "2001:db8::1", "ExternalIP": "100.64.0.1", "Hostname": "pi"}, "none"),
    ],
)
def test_without_the_agents_label_a_nodes_addresses_say_whether_it_is_public(label, addresses, expected):
    status = {"addresses": [{"type": type_, "address": address} for type_, address in addresses.items()]}
    node = core.Node(metadata={"labels": {PUBLIC_ADDRESS_LABEL: label}}, status=status)
    assert public_address_of(node) == expected


@pytest.mark.parametrize(
    ("stored", "nodes", "expected"),
    [
        (NEW, [], "-"),
        (NEW, [PI, PI], "-"),
        (NEW, [PI, PI._replace(sites=frozenset(["cabin"]))], "sites:cabin,default"),
        (NEW, [VM], "lone"),
        (NEW, [VM, VM], "public"),
        (NEW, [PI, VM], "public"),
        (NEW, [FORWARDED], "public"),
        (NEW, [CLOUD], "public"),
        # There, an object without a record would inherit.
        (UPGRADED, [PI, VM], "public"),
        (UPGRADED, [], "public"),
    ],
)
def test_the_scope_of_something_new(stored, nodes, expected):
    assert stored.scope_to_record(nodes) == expected


@pytest.mark.parametrize(
    ("before", "old_keys", "keys", "after"),
    [
        ("", "", "a b", "public"),
        ("", "a", "a b", "- b=public"),
        ("lone b=-", "a b", "a b c", "lone b=- c=public"),
        ("public", "a", "a b", "public"),
        ("- b=lone", "a b", "b", "- b=lone"),
        ("- b=lone", "a b", "a", ""),
        ("lone", "a", "b", "public"),
        ("lone", "a", "", ""),
    ],
)
def test_only_new_keys_get_todays_scope(before, old_keys, keys, after):
    assert str(ScopeRecord.parse(before).updated(old_keys.split(), keys.split(), "public")) == after


def test_only_an_upgraded_cluster_inherits():
    assert policy.policy_of({}) is None
    assert policy.policy_of(policy.NEW_POLICY) == NEW
    assert policy.policy_of(inherited_policy([PI, VM])) == UPGRADED


def test_lists_of_networks():
    networks = policy.parse_networks("203.0.113.9/24, 2001:db8::1,203.0.113.0/24")
    assert networks == (ip_network("203.0.113.0/24"), ip_network("2001:db8::1/128"))
    for text in ("a.org", "10.0.0.0/33", "fe80::1%eth0", ",".join(["::1"] * (policy.NETWORKS_MAX + 1))):
        with pytest.raises(ValueError, match=r"is not an IP address|at most 256"):
            policy.parse_networks(text)
    stored = policy.policy_of(
        {policy.DEFAULT_SCOPE: HOME, policy.TRUSTED_NETWORKS: "0.0.0.0/0,x", policy.ROUTED_NETWORKS: "::1"}
    )
    assert (stored.trusted_networks, stored.routed_networks) == ((), (ip_network("::1"),))
