"""A caBundle vouches for the servers for which it does in Go, and for no others."""

import ipaddress
import random
from contextlib import suppress
from datetime import UTC, datetime
from ssl import DER_cert_to_PEM_cert

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from orchestra.base.go_x509.constraints import Untrusted
from orchestra.base.go_x509.pem import read_bundle
from orchestra.security.pki.server_verification import verify_server
from tests.serving_certificates import AUTHORITY, made

HOST, NOW = "hook.shop.svc", datetime(2030, 1, 1, tzinfo=UTC)
ROOT = made("root", None, AUTHORITY)
MIDDLE = made("middle", ROOT, AUTHORITY)


def leaf(issuer, *extensions, hosts=(HOST,), name="leaf", **more):
    return made(name, issuer, *extensions, hosts=hosts, **more)


def only(*flags: str) -> x509.KeyUsage:
    names = "digital_signature content_commitment key_encipherment data_encipherment key_agreement"
    return x509.KeyUsage(*(each in flags for each in f"{names} key_cert_sign crl_sign e d".split()))


def verify(shown, trusted, host=HOST):
    verify_server(
        [each.pem for each in shown], read_bundle(b"".join(each.pem for each in trusted)), host, NOW
    )


def under(*extensions, **more):
    """Returns a chain whose intermediate has these extensions."""
    middle = made("middle", ROOT, *extensions, **more)
    return [leaf(middle), middle]


def test_what_go_takes():
    own, below = leaf(None, AUTHORITY, only("key_cert_sign")), leaf(MIDDLE)
    verify([own], [own])
    verify([below], [below])
    verify([below], [MIDDLE])
    verify([below, made("middle", None, AUTHORITY), MIDDLE], [made("root", None, AUTHORITY), ROOT])
    verify([leaf(ROOT, name="root")], [ROOT])
    verify([leaf(ROOT, x509.ExtendedKeyUsage([Usage.ANY_EXTENDED_KEY_USAGE]))], [ROOT])
    verify([leaf(ROOT, hosts=["*.SHOP.svc"])], [ROOT])
    verify([leaf(ROOT, hosts=["::1"])], [ROOT], "0::1")
    verify(under(AUTHORITY, x509.NameConstraints([x509.DNSName("svc")], None)), [ROOT])


@pytest.mark.parametrize(
    ("shown", "why"),
    [
        ([leaf(None)], "unknown authority"),
        ([leaf(MIDDLE)], "unknown authority"),
        ([leaf(other := made("root", None, AUTHORITY)), other], "unknown authority"),
        ([leaf(None), ROOT], "unknown authority"),
        (under(), "cannot sign this kind"),
        (under(x509.BasicConstraints(ca=False, path_length=None)), "cannot sign this kind"),
        (under(AUTHORITY, only("digital_signature")), "cannot sign this kind"),
        (under(AUTHORITY, ends=2020), "expired"),
        (under(AUTHORITY, x509.ExtendedKeyUsage([Usage.CLIENT_AUTH])), "incompatible key usage"),
        (under(AUTHORITY, x509.NameConstraints([x509.DNSName("op.svc")], None)), "not authorized"),
        (under(AUTHORITY, x509.NameConstraints(None, [x509.DNSName(".shop.svc")])), "not authorized"),
        ([leaf(ROOT, ends=2020)], "current time 2030-01-01T00:00:00Z is after 2020-01-01T00:00:00Z"),
        ([leaf(ROOT, x509.ExtendedKeyUsage([Usage.CLIENT_AUTH]))], "incompatible key usage"),
        ([leaf(ROOT, x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b""))], "critical extension"),
        ([leaf(ROOT, hosts=["*.svc", "hook"])], r"valid for \*.svc, hook, not hook.shop.svc"),
        ([leaf(ROOT, hosts=(), name=HOST)], "legacy Common Name"),
        ([], "malformed"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_go_refuses(shown, why):
    with pytest.raises(Untrusted, match=why):
        verify(shown, [ROOT])


def test_limits_of_an_authority():
    short = made("short", None, x509.BasicConstraints(ca=True, path_length=0))
    verify([leaf(short)], [short])
    with pytest.raises(Untrusted, match="too many intermediates"):
        verify([leaf(middle := made("middle", short, AUTHORITY)), middle], [short])
    local = made(
        "local",
        None,
        AUTHORITY,
        x509.NameConstraints([x509.IPAddress(ipaddress.ip_network("10.0.0.0/8"))], None),
    )
    verify([leaf(local, hosts=["10.0.0.1"])], [local], "10.0.0.1")
    with pytest.raises(Untrusted, match="not authorized"):
        verify([leaf(local, hosts=["192.0.2.1"])], [local], "192.0.2.1")


def test_many_authorities_of_one_name_end_the_search():
    with pytest.raises(Untrusted, match="attempts limit"):
        verify([leaf(ROOT)], [*(made("root", None, AUTHORITY) for _ in range(101)), ROOT])


@pytest.mark.filterwarnings("ignore")
def test_a_damaged_certificate_is_refused_and_breaks_nothing():
    rng, good = random.Random(1), leaf(ROOT, only("digital_signature"))
    for _ in range(300):
        der = bytearray(good.certificate.public_bytes(Encoding.DER))
        der[rng.randrange(len(good.certificate.tbs_certificate_bytes))] ^= rng.randrange(1, 256)
        damaged = DER_cert_to_PEM_cert(bytes(der)).encode()
        with pytest.raises(Untrusted):
            verify_server([damaged], read_bundle(ROOT.pem), HOST, NOW)
        with suppress(Untrusted):
            verify_server([good.pem], read_bundle(damaged + ROOT.pem), HOST, NOW)
