"""The certificate authority for local names, checked by a verifier other than OpenSSL."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError

from orchestra.base.errors import BadRequest
from orchestra.features.ingress.control.certificates import local_ca
from orchestra.features.ingress.model.https import STATUS_ANNOTATION, read_certificate_statuses
from orchestra.objects.network.private_hosts import PRIVATE_DOMAINS
from orchestra.security.pki.keys import new_key

KEY, NOW = new_key(), 1_800_000_000
ROOT = local_ca.root_certificate(KEY, PRIVATE_DOMAINS)


def verified(host: str, root: bytes = ROOT) -> x509.Certificate:
    leaf = x509.load_pem_x509_certificate(local_ca.site_certificate([host], new_key(), KEY, NOW))
    policy = PolicyBuilder().store(Store(x509.load_pem_x509_certificates(root)))
    policy.time(datetime.fromtimestamp(NOW, UTC)).build_server_verifier(x509.DNSName(host)).verify(leaf, [])
    return leaf


@pytest.mark.parametrize(
    "host", ["localhost", "web.localhost", "a.b.home.arpa", f"{'x' * 63}.{'y' * 63}.lan"]
)
def test_a_name_at_home_is_accepted_and_keeps_to_apples_limit(host):
    leaf = verified(host)
    assert leaf.not_valid_after_utc - leaf.not_valid_before_utc < timedelta(days=398)


@pytest.mark.parametrize("host", ["bank.com", "lan.com", "milan", "in-addr.arpa"])
def test_the_key_cannot_vouch_for_other_names(host):
    with pytest.raises(VerificationError):
        verified(host)


def test_a_root_with_further_domains_has_the_same_key():
    wider = local_ca.root_certificate(KEY, [*local_ca.permitted_domains(ROOT, KEY), "nas"])
    assert verified("nas", wider).issuer == verified("web.lan").issuer
    for root, key in ((ROOT, new_key()), (b"rubbish", KEY), (ROOT, b"rubbish")):
        with pytest.raises(BadRequest):
            local_ca.permitted_domains(root, key)


@pytest.mark.parametrize(
    "text", ["", "3", "[3]", '[{"x":1}]', '[{"expires":"a"}]', '[{"hosts":1}]', "[" * 100_000]
)
def test_standings_that_a_user_has_spoiled_say_nothing(text):
    assert read_certificate_statuses({STATUS_ANNOTATION: text}) == []
