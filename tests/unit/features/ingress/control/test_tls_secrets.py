"""What is read from a TLS Secret, and what is refused before a proxy sees it."""

import base64
import contextlib

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from hypothesis import given
from hypothesis import strategies as st

from orchestra.base.errors import BadRequest
from orchestra.features.ingress.control.tls_secrets import check_tls_secret
from tests.unit.features.ingress.control.tls import pair, secret

LEAF, KEY = pair("Web.example.org", "*.apps.example.org")
ROOT, OTHER_KEY = pair(name="root")
PARAMETERS = b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
ENCRYPTED = serialization.load_pem_private_key(KEY, None).private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"x")
)


def diffie_hellman_key(size):
    """A key in PKCS #8, with a modulus and an exponent of so many bytes."""

    def der(tag, *parts):
        body = b"".join(parts)
        return bytes([tag, *([0x82, *len(body).to_bytes(2)] if len(body) > 127 else [len(body)])]) + body

    number = der(2, b"\x7f" * size)
    algorithm = der(0x30, bytes.fromhex("06092a864886f70d010301"), der(0x30, number, der(2, b"\2")))
    body = base64.b64encode(der(0x30, der(2, b"\0"), algorithm, der(4, number)))
    return b"-----BEGIN PRIVATE KEY-----\n%b\n-----END PRIVATE KEY-----\n" % body


@pytest.mark.parametrize(
    ("certificates", "key"),
    [
        (ROOT + LEAF, KEY),
        (LEAF + ROOT + LEAF, PARAMETERS + KEY),
        (LEAF.rstrip() + ROOT.rstrip(), KEY.rstrip()),
        (b"\xef\xbb\xbf" + (LEAF + ROOT).replace(b"\n", b"\r\n"), KEY.replace(b"\n", b"\r\n")),
        (b"Bag Attributes\n" + LEAF + b"subject=root\n" + ROOT, KEY.replace(b"\n", b"\n    ")),
        (KEY + LEAF + ROOT, KEY + LEAF + ROOT),
    ],
    ids=["reversed", "repeated", "glued", "windows", "with text", "all in one"],
)
def test_pem_as_people_save_it_gives_the_same_certificate(certificates, key):
    found = check_tls_secret(secret("s", certificates, key)).certificate
    assert found == check_tls_secret(secret("s", LEAF + ROOT, KEY)).certificate
    assert found.name == "default/s"
    assert found.pem.startswith(LEAF + ROOT + b"-----BEGIN PRIVATE KEY-----")


@pytest.mark.parametrize(
    ("make", "why"),
    [
        (lambda: (LEAF, OTHER_KEY), "not the key of a certificate"),
        (lambda: (LEAF, b""), "it has no tls.key"),
        (lambda: (KEY, KEY), "tls.crt has no certificate in PEM"),
        (lambda: (LEAF, ENCRYPTED), "encrypted"),
        (lambda: (LEAF + ROOT.replace(b"MII", b"AAA"), KEY), "cannot be read"),
        (lambda: (LEAF * 1000, KEY), "more than 128 KiB"),
        (lambda: pair(key=rsa.generate_private_key(65537, 1024)), "1024 bits"),
        (lambda: pair(key=ec.generate_private_key(ec.SECP256K1())), "not a key of RSA"),
        (lambda: (LEAF, diffie_hellman_key(1200)), "not a key of RSA"),
        (lambda: (LEAF, diffie_hellman_key(2000)), "not a key of RSA"),
    ],
)
def test_what_no_proxy_could_serve_is_refused(make, why):
    with pytest.raises(BadRequest, match=why):
        check_tls_secret(secret("s", *make()))


@pytest.mark.parametrize(
    "make",
    [
        lambda: rsa.generate_private_key(65537, 2048),
        lambda: ec.generate_private_key(ec.SECP256R1()),
        lambda: ec.generate_private_key(ec.SECP521R1()),
        ed25519.Ed25519PrivateKey.generate,
    ],
)
def test_each_kind_of_key_is_read_also_as_it_is_written_again(make):
    found = check_tls_secret(secret("s", *pair(key=make()))).certificate
    assert check_tls_secret(secret("s", found.pem, found.pem)).certificate == found


def test_the_names_that_a_certificate_covers():
    found = check_tls_secret(secret("s", LEAF, KEY))
    hosts = ["web.example.org", "a.apps.example.org", "*.apps.example.org", "a.b.apps.example.org", "test"]
    assert [found.covers(host) for host in hosts] == [True, True, True, False, False]
    assert check_tls_secret(secret("s", ROOT, OTHER_KEY)).covers("root")


@given(st.booleans(), st.integers(0, 600), st.integers(0, 4), st.text("AQZgz09+/=-\n ", max_size=4))
def test_damage_is_a_refusal_and_never_a_crash(in_key, at, length, text):
    parts = [LEAF, KEY]
    parts[in_key] = parts[in_key][:at] + text.encode() + parts[in_key][at + length :]
    with contextlib.suppress(BadRequest):
        check_tls_secret(secret("s", *parts))
