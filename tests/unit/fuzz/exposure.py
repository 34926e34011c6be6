"""The fuzz target for the annotations about exposure, and for the site that a node can write into its own."""

import re
from ipaddress import ip_network

from orchestra.objects.exposure import policy
from orchestra.objects.exposure.nodes import NodePlace, PublicAddress, place_of
from orchestra.objects.exposure.scopes import LONE, PUBLIC, ScopeRecord, includes, scope_of_cluster
from orchestra.objects.network.sites import UPLINK_ANNOTATION
from orchestra.pb import core

SEEDS = [
    b"sites:default,home a.org=public *=- b.lan=lone",
    b"203.0.113.0/24, 2001:db8::1,10.0.0.1/255.0.0.0",
    b"fe80::1%eth0",
    b"site=home interface=192.168.1.10/24",
    b"site=home\ta.org=public",
]


def exposure_annotations(data):
    text = data.decode(errors="replace")
    record = ScopeRecord.parse(text)
    assert ScopeRecord.parse(str(record)) == record
    assert includes(text, NodePlace(frozenset([text]), PublicAddress.OWN)) == (text in (LONE, PUBLIC))

    stored = policy.policy_of({**dict.fromkeys(policy.ANNOTATIONS, text), policy.DEFAULT_SCOPE: PUBLIC})
    try:
        networks = policy.parse_networks(text)
    except ValueError:
        networks = ()
    assert stored.trusted_networks == stored.routed_networks == networks
    for network in networks:
        # This text goes into the configurations of nftables and HAProxy.
        assert re.fullmatch(r"[0-9a-f.:]+/[0-9]+", str(network))
        assert ip_network(str(network)) == network

    place = place_of(core.Node(metadata={"annotations": {UPLINK_ANNOTATION: text}}), is_alone=True)
    scope = scope_of_cluster([place])
    assert ScopeRecord.parse(scope) == (scope, {})
    assert includes(scope, place)
