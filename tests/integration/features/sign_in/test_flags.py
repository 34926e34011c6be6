"""The OpenID Connect flags of `orchestra master`, on the command line, in its file and in an inventory."""

import re

import pytest

from orchestra.base.errors import UsageError
from orchestra.cli.daemons.flag_sources import FlagSources, check_values
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import GLOBAL_FLAGS, parse
from orchestra.security.access.oidc.settings import ClaimSource, Rule

ISSUER = "https://id.example.com"
REQUIRED = f"--oidc-issuer-url={ISSUER} --oidc-client-id=a"
HEADER = "apiVersion: apiserver.config.k8s.io/v1beta1\nkind: AuthenticationConfiguration\n"


def authentication_of(line):
    parsed = parse((*FLAGS, *GLOBAL_FLAGS), line.split())
    merged = FlagSources("master", FLAGS, parsed.options, parsed.given_flags, {}).read()
    return settings_of(merged.options, set(merged.origins)).authentication


@pytest.mark.parametrize(
    ("flags", "username"),
    [
        ("", ClaimSource("sub", f"{ISSUER}#")),
        ("--oidc-username-prefix=-", ClaimSource("sub", "")),
        ("--oidc-username-claim=email", ClaimSource("email", "")),
        ("--oidc-username-claim=email --oidc-username-prefix=a:", ClaimSource("email", "a:")),
    ],
)
def test_user_names_get_the_prefix_of_kubernetes(flags, username):
    assert authentication_of(f"{REQUIRED} {flags}").providers[0].username == username


def test_the_masters_file_and_an_inventory_take_the_flags(tmp_path):
    file = tmp_path / "master.yaml"
    file.write_text(
        f"oidc-issuer-url: {ISSUER}\noidc-client-id: 0123\noidc-signing-algs: [ES256, RS256]\n"
        "oidc-required-claim: {hd: 'a,b=c'}\n"
    )
    (provider,) = authentication_of(f"--config={file}").providers
    assert provider.audiences == ("0123",)
    assert provider.algorithms == ("ES256", "RS256")
    assert provider.claim_rules == (Rule("hd", "a,b=c"),)
    # The files that an inventory names are on another machine.
    check_values(FLAGS, {"oidc-issuer-url": ISSUER, "oidc-ca-file": "/nonexistent"}, "inventory")
    with pytest.raises(UsageError, match="inventory: --oidc-issuer-url: URL scheme must be https"):
        check_values(FLAGS, {"oidc-issuer-url": "id.example.com"}, "inventory")


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--oidc-groups-claim=groups", "must be specified together"),
        ("--oidc-issuer-url=https://a?b --oidc-client-id=a", "--oidc-issuer-url: Invalid value"),
        ("--oidc-issuer-url=https://orchestra.cluster --oidc-client-id=a", "disallowed issuers"),
        (f"{REQUIRED} --oidc-signing-algs=HS256", 'unsupported signing alg "HS256"'),
        (f"{REQUIRED} --oidc-ca-file=/nonexistent", "--oidc-ca-file: cannot read"),
        (f"{REQUIRED} --authentication-config=/nonexistent", "mutually exclusive"),
        ("--authentication-config=/nonexistent", "--authentication-config /nonexistent: cannot read it"),
    ],
)
def test_wrong_flags_are_refused(flags, error):
    with pytest.raises(UsageError, match=re.escape(error)):
        authentication_of(flags)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "empty config data"),
        ("kind: Config", "`kind: AuthenticationConfiguration`"),
        (HEADER + "jwt: [{issuer: {URL: a}}]", 'unknown field "jwt[0].issuer.URL"'),
        (HEADER + "jwt: [{issuer: {audiences: [1]}}]", "jwt[0].issuer.audiences[0] must be a string"),
        (HEADER + "jwt: [{issuer: {egressSelectorType: cluster}}]", "egressSelectorType is not supported"),
        (HEADER + "jwt: [" + "{}, " * 65 + "]", "jwt: Too many: 65: must have at most 64 items"),
    ],
)
def test_a_malformed_file_is_refused(tmp_path, text, error):
    (tmp_path / "file").write_text(text)
    with pytest.raises(UsageError, match=re.escape(error)):
        authentication_of(f"--authentication-config={tmp_path}/file")
