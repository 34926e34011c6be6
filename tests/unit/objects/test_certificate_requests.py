"""What a CertificateSigningRequest may say, and how it may change."""

import base64

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from orchestra.objects.certificate_requests import client_refusal, parse_certificate_request
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create, validate_status_update, validate_update
from tests.signing_requests import KEY, authority, signing_request, trust_bundle
from tests.unit.store import samples

PEM = signing_request("r").spec.request


def renamed():
    parts = PEM.split(b"-----")
    parts[2] = b"\n" + base64.encodebytes(base64.b64decode(parts[2]).replace(b"ada", b"bob"))
    return b"-----".join(parts)


def with_conditions(*types, status="True"):
    request = signing_request("r")
    for type_ in types:
        request.status.conditions.add(type=type_, status=status)
    return request


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"request": b"text"}, "openssl req"),
        ({"request": renamed()}, "its own key"),
        ({"request": PEM * 1000}, "Too long"),
        ({"request": PEM + b"-----END PRIVATE KEY-----"}, "private key"),
        ({"signerName": ""}, "Required"),
        *(({"signerName": name}, "a domain and a path") for name in ("a.b", "a/b", "a.b/*", "a.b/c/d")),
        ({"expirationSeconds": 599}, "600"),
        ({"usages": []}, "Required"),
        ({"usages": ["any", "any"]}, "Duplicate"),
        ({"usages": ["client"]}, "Unsupported"),
    ],
)
def test_a_wrong_request_is_refused(spec, why):
    (violation,) = validate_create(signing_request("r", **spec))
    assert why in violation.message


@pytest.mark.parametrize(
    ("subject", "key", "usages", "why"),
    [
        ("O=dev", KEY, [], "one common name"),
        ("CN=a,CN=b", KEY, [], "one common name"),
        ("CN=a,O=dev+O=system:masters", KEY, [], "system:"),
        ("CN=a\x1b[2K", KEY, [], "printable"),
        ("CN=a", KEY, ["server auth"], "usages"),
        ("CN=a", ec.derive_private_key(7, ec.SECP224R1()), [], "the key must"),
    ],
)
def test_what_the_masters_do_not_sign(subject, key, usages, why):
    applicant = parse_certificate_request(signing_request("r", subject, key).spec.request)
    assert why in client_refusal(applicant, ["client auth", *usages])


@pytest.mark.parametrize(
    ("new", "old", "part", "why"),
    [
        (with_conditions("Approved", status="False"), with_conditions(), "approval", "Unsupported"),
        (with_conditions("Approved", "Denied"), with_conditions(), "approval", "both"),
        (with_conditions("Approved"), with_conditions("Denied"), "approval", "cannot be removed"),
        (with_conditions("Approved"), with_conditions("Failed"), "approval", "cannot be removed"),
    ],
)
def test_a_request_and_its_decision_stay(new, old, part, why):
    (violation,) = validate_update(new, old, part)
    assert why in violation.message


def test_a_certificate_is_pem_and_stays():
    empty, issued = signing_request("r"), signing_request("r")
    issued.status.certificate = b"text"
    assert "PEM" in validate_status_update(issued, empty)[0].message
    assert "cannot change" in validate_status_update(empty, issued)[0].message


@pytest.mark.parametrize(
    ("bundle", "why"),
    [
        (trust_bundle("a", signer="a.io/shop"), "a.io:shop:"),
        (trust_bundle("a.io:shop:1"), "subdomain"),
        (trust_bundle("a", "text"), "PEM"),
        (trust_bundle("a", authority(0) + PEM.decode()), "no others"),
        (trust_bundle("a", authority(0).replace("MI", "AA")), "cannot be read"),
        (trust_bundle("a", authority(0) + authority(1, ca=False)), "certificate 2 is not"),
    ],
)
def test_a_wrong_bundle_is_refused(bundle, why):
    (violation,) = validate_create(bundle)
    assert why in violation.message


@pytest.mark.parametrize(
    ("wanted", "count", "why"),
    [
        ({}, 1, "unless name"),
        ({"name": "a", "signerName": "a.io/b"}, 1, "together"),
        ({"signerName": "a.io/b"}, 17, "16 times"),
    ],
)
def test_a_wrong_projection_is_refused(wanted, count, why):
    pod = samples.pod("p")
    sources = [{"clusterTrustBundle": {"path": str(at), **wanted}} for at in range(count)]
    pod.spec.volumes.add(name="v", volumeSource={"projected": {"sources": sources}})
    set_defaults(pod)
    (violation,) = validate_create(pod)
    assert why in violation.message
