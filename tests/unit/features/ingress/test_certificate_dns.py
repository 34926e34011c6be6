"""The settings of DNS zones: credential files, a zone's Secret, and the choice of a zone for a host."""

import pytest

from orchestra.base.errors import UsageError
from orchestra.features.ingress.commands.certificate_dns import parse_credentials
from orchestra.features.ingress.model.dns01.dns_zones import parse_server, read_zone, zone_for

BIND_KEY = 'key "acme" {\n\talgorithm hmac-sha512;\n\tsecret "c2VjcmV0Cg==";\n};\n'
RFC2136 = {"provider": "rfc2136", "auth-token": "", "server": "ns1", "tsig-key": "k", "tsig-secret": "c2Vj"}


def zone(name="example.org", **changes):
    data = {"zone": name, "provider": "desec", "auth-token": "hunter2"} | changes
    return read_zone(name, {key: value.encode() for key, value in data.items()})


@pytest.mark.parametrize(
    ("provider", "text", "options"),
    [
        ("cloudflare", "abc==\n", {"auth-token": "abc=="}),
        ("porkbun", "# mine\nAUTH_KEY = 'a'\n\nauth-secret=b=c", {"auth-key": "a", "auth-secret": "b=c"}),
        (
            "rfc2136",
            BIND_KEY,
            {"tsig-key": "acme", "tsig-algorithm": "hmac-sha512", "tsig-secret": "c2VjcmV0Cg=="},
        ),
    ],
)
def test_the_forms_of_credentials(provider, text, options):
    assert parse_credentials(provider, text) == options


@pytest.mark.parametrize(
    ("provider", "text"), [("cloudflare", "token=hunter2"), ("porkbun", "hunter2"), ("rfc2136", BIND_KEY * 2)]
)
def test_wrong_credentials_are_refused_and_not_repeated(provider, text):
    with pytest.raises(UsageError) as raised:
        parse_credentials(provider, text)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"zone": "*.example.org"}, "is not a domain"),
        ({"zone": ""}, '"zone" is missing'),
        ({"auth-token": " \n"}, "desec needs credentials"),
        ({"token": "hunter2"}, 'desec has no option "token"'),
        ({"namespaces": "a=example.net"}, "outside of the zone"),
        ({"namespaces": "Shop"}, "not the name of a namespace"),
        ({"nameservers": "ns1:99999"}, "is not a DNS server"),
        ({"propagation-timeout": "-1"}, "from 0 to 3600"),
        (RFC2136 | {"tsig-secret": "hunter2!"}, "not in Base64"),
        (RFC2136 | {"tsig-algorithm": "rot13"}, "must be one of"),
    ],
)
def test_a_mistake_in_a_zone_is_named(changes, said):
    found = zone(**changes)
    assert said in found.problem
    assert "hunter2" not in repr(found)


def test_the_forms_of_servers():
    texts = ["ns1.example.org", "192.0.2.1:5353", "2001:db8::1", "[2001:db8::1]:54"]
    expected = [("ns1.example.org", 53), ("192.0.2.1", 5353), ("2001:db8::1", 53), ("2001:db8::1", 54)]
    assert list(map(parse_server, texts)) == expected


def test_the_most_specific_zone_decides_even_if_it_refuses():
    parent = zone("Example.ORG.", namespaces="*")
    child = zone("lab.example.org", namespaces="lab, shop=shop.lab.example.org")
    delegated = zone("acme.example.net", domains="example.org", namespaces="web")
    zones = [parent, child, delegated]
    assert zone_for(zones, "web", "*.example.org") is delegated
    assert zone_for(zones, "shop", "example.org") is parent
    assert zone_for(zones, "shop", "badexample.org") is None
    assert zone_for(zones, "shop", "*.lab.example.org") is child
    assert not child.allows("shop", "*.lab.example.org")
    assert child.allows("shop", "*.shop.lab.example.org")
    assert child.allows("kube-system", "*.lab.example.org")
    assert zone("_acme-challenge.example.org").domains == ("example.org",)


def test_a_zones_token_is_decoded_or_refused_but_never_misread():
    data = {"zone": b"example.org", "provider": b"desec", "namespaces": b"shop"}
    options = read_zone("z", data | {"auth-token": "hunter2\r\n".encode("utf-16")}).options
    assert options == {"auth-token": "hunter2"}
    refused = read_zone("z", data | {"auth-token": "jäger2".encode("cp1252")})
    assert refused.problem == 'the key "auth-token" is not text: save it as UTF-8'
    assert refused.allows("shop", "example.org")
