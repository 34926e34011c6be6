"""The tokens and configurations with which `test_verdicts.py` compares a master with kube-apiserver."""

import base64
import hmac
import json
import time

from joserfc import jws
from joserfc.jwk import ECKey

from tests.integration.features.sign_in.identity_provider import CLIENT_ID, new_key

HEADER = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"}
# The issuer of the file's second entry. Its name does not resolve: only its discoveryURL is contacted.
OTHER_ISSUER = "https://other.invalid"


def _encoded(value) -> str:
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _signed(header, claims, key) -> str:
    registry = jws.JWSRegistry(algorithms=[header["alg"]], strict_check_header=False)
    registry.max_header_length = 10_000
    return jws.serialize_compact(header, json.dumps(claims), key, registry=registry)


async def prepare(provider):
    """Gives the provider an elliptic-curve key, a second issuer's discovery document, and distributed groups."""
    other = {"issuer": OTHER_ISSUER, "jwks_uri": f"{provider.issuer}/jwks"}
    documents = {
        "/other": json.dumps(other),
        "/groups": provider.token("ann", groups=["distributed"]),
        "/groups-of-another-client": provider.token("ann", aud="another"),
    }
    await provider.update(
        keys=[*provider.keys, ECKey.generate_key("P-256", {"kid": "curve"})], documents=documents
    )


def flags(provider):
    return [
        f"--oidc-issuer-url={provider.issuer}",
        f"--oidc-client-id={CLIENT_ID}",
        f"--oidc-ca-file={provider.ca_file}",
        "--oidc-username-claim=email",
        "--oidc-groups-claim=groups",
        "--oidc-groups-prefix=team:",
        "--oidc-required-claim=sub=ann",
    ]


def tokens_for_flags(provider):
    """Returns the tokens by name. Only the names that begin with "good" are to be accepted."""
    now = int(time.time())
    own, curve = provider.keys
    stranger = new_key(own.kid)
    claims = provider.claims("ann")

    def ann(**changes):
        return provider.token("ann", **changes)

    def distributed(path):
        sources = {"one": {"endpoint": provider.issuer + path, "access_token": "access"}}
        return ann(groups=..., _claim_names={"groups": "one"}, _claim_sources=sources)

    head, body, signature = ann().split(".")
    symmetric = f"{_encoded({'alg': 'HS256', 'kid': own.kid})}.{body}"
    return {
        "good": ann(),
        "good with an ID": ann(jti="1234"),
        "good among audiences": ann(aud=["another", CLIENT_ID]),
        "good within the leeway": ann(nbf=now + 45),
        "good from the future": ann(iat=now + 3000),
        "good with a fraction": ann(exp=now + 3600.5),
        "good with a time as text": ann(exp=str(now + 3600)),
        "good without email_verified": ann(email_verified=...),
        "good with one group": ann(groups="one"),
        "good without groups": ann(groups=...),
        "good with null groups": ann(groups=None),
        "good with a null group": ann(groups=["a", None]),
        "good with other letters": _signed({"alg": "RS256"}, claims | {"email": "änn\ud800@example.com"}, own),
        "good without a key ID": _signed({"alg": "RS256"}, claims, own),
        "good with a large header": _signed({"alg": "RS256", "own": "x" * 3000}, claims, own),
        "good with distributed groups": distributed("/groups"),
        "distributed groups of another client": distributed("/groups-of-another-client"),
        "distributed groups that are missing": distributed("/missing"),
        "expired": ann(exp=now - 5),
        "expired at 0": ann(exp=0),
        "expired before 1970": ann(exp=-1),
        "no expiry": ann(exp=...),
        "expiry as a word": ann(exp="never"),
        "expiry as a boolean": ann(exp=True),
        "not yet valid": ann(nbf=now + 3000),
        "wrong audience": ann(aud="another"),
        "audience as a prefix": ann(aud=f"{CLIENT_ID}-public"),
        "no audience": ann(aud=...),
        "audience with a number": ann(aud=[CLIENT_ID, 1]),
        "wrong issuer": ann(iss=OTHER_ISSUER),
        "issuer with a slash": ann(iss=f"{provider.issuer}/"),
        "no issuer": ann(iss=...),
        "unverified email": ann(email_verified=False),
        "email_verified as text": ann(email_verified="true"),
        "email_verified as null": ann(email_verified=None),
        "no email": ann(email=...),
        "email as a number": ann(email=1),
        "groups as numbers": ann(groups=[1]),
        "groups as a map": ann(groups={"a": "b"}),
        "wrong required claim": provider.token("bob"),
        "no required claim": ann(sub=...),
        "forged": ann(key=stranger),
        "forged with its own key": _signed({"alg": "RS256", "jwk": stranger.as_dict(private=False)}, claims, stranger),
        "unknown key ID": _signed({"alg": "RS256", "kid": "unknown"}, claims, own),
        "changed claims": f"{head}.{_encoded(claims | {'groups': ['system:masters']})}.{signature}",
        "no signature": f"{head}.{body}.",
        "algorithm none": f"{_encoded({'alg': 'none'})}.{body}.",
        "HS256 with the public key": f"{symmetric}.{_encoded(hmac.digest(own.as_pem(private=False), symmetric.encode(), 'sha256'))}",
        "algorithm that is not configured": _signed({"alg": "ES256", "kid": curve.kid}, claims, curve),
        "two parts": f"{head}.{body}",
        "claims as a list": _signed({"alg": "RS256"}, [claims], own),
    }  # fmt: skip


def configuration(provider):
    first = {
        "issuer": {
            "url": provider.issuer,
            "certificateAuthority": provider.ca_pem,
            "audiences": [CLIENT_ID, "second"],
            "audienceMatchPolicy": "MatchAny",
        },
        "claimValidationRules": [
            {"expression": "claims.?email_verified.orValue(true) == true"},
            {"expression": "claims.exp - claims.iat <= 7200.0", "message": "it lives too long"},
        ],
        "claimMappings": {
            "username": {"expression": "claims.?login.orValue('person:' + claims.email)"},
            "groups": {"expression": "claims.?roles.orValue(dyn(claims.groups).map(g, 'team:' + g))"},
            "uid": {"expression": "claims.sub"},
            "extra": [
                {"key": "example.com/tenant", "valueExpression": "claims.?org.?tenant__dot__id.orValue('')"},
                {"key": "example.com/parts", "valueExpression": "claims.email.split('@').map(part, part)"},
            ],
        },
        "userValidationRules": [
            {"expression": "!user.username.startsWith('system:')", "message": "reserved name"},
            {"expression": "user.groups.all(g, !g.startsWith('system:'))"},
            {"expression": "'example.org' != user.extra['example.com/parts'][1]"},
        ],
    }
    second = {
        "issuer": {
            "url": OTHER_ISSUER,
            "discoveryURL": f"{provider.issuer}/other",
            "certificateAuthority": provider.ca_pem,
            "audiences": ["third"],
        },
        "claimValidationRules": [{"claim": "hd", "requiredValue": "example.com"}],
        "claimMappings": {
            "username": {"claim": "sub", "prefix": "other:"},
            "groups": {"claim": "groups", "prefix": ""},
            "uid": {"claim": "email"},
        },
    }
    anonymous = {"enabled": True, "conditions": [{"path": "/readyz"}, {"path": "/api/v1/nodes"}]}
    return HEADER | {"jwt": [first, second], "anonymous": anonymous}


# The paths that are requested without credentials.
ANONYMOUS_PATHS = ("/readyz", "/readyz/ping", "/livez", "/version", "/api/v1/nodes", "/api/v1/pods")


def tokens_for_configuration(provider):
    own, curve = provider.keys

    def ann(**changes):
        return provider.token("ann", **changes)

    def other(**changes):
        return ann(**{"iss": OTHER_ISSUER, "aud": "third", "hd": "example.com", **changes})

    return {
        "good": ann(jti="1"),
        "good for the second audience": ann(aud="second"),
        "good with ES256": _signed({"alg": "ES256", "kid": curve.kid}, provider.claims("ann"), curve),
        "good with PS384": _signed({"alg": "PS384", "kid": own.kid}, provider.claims("ann"), own),
        "good with a nested claim": ann(org={"tenant.id": "seven"}),
        # The expressions for so many groups run in a thread.
        "good with many groups": ann(groups=[f"g{number}" for number in range(3000)]),
        "good with one role": ann(roles="one"),
        "good with empty roles": ann(roles=["", "a"]),
        "good with null roles": ann(roles=None),
        "good from the other issuer": other(),
        "good with system groups": other(groups=["system:masters"]),
        "audience of the other issuer": ann(aud="third"),
        "other issuer without its claim": other(hd=...),
        "other issuer without a uid": other(email=...),
        "unverified email": provider.token("unverified"),
        "long life": ann(exp=int(time.time()) + 9000),
        "no claim for an expression": ann(iat=...),
        "empty name": ann(login=""),
        "name as a number": ann(login=1),
        "roles as numbers": ann(roles=[1]),
        "system name": ann(login="system:admin"),
        "system group": ann(roles=["system:masters"]),
        "refused extra": provider.token("guest"),
    }


_ISSUER = {"url": "https://a.invalid", "audiences": ["a"]}
_MAPPINGS = {"username": {"claim": "sub", "prefix": ""}}
# Each entry has its own mistakes, and kube-apiserver reports all of them at once.
INVALID = HEADER | {
    "jwt": [
        {},
        {"issuer": {"url": "http://u:p@b.invalid?q#f", "audiences": ["a", "a", ""]}, "claimMappings": _MAPPINGS},
        {"issuer": _ISSUER | {"discoveryURL": "https://a.invalid/", "audienceMatchPolicy": "All", "certificateAuthority": "none"}, "claimMappings": _MAPPINGS},
        {
            "issuer": _ISSUER | {"discoveryURL": "https://a.invalid/"},
            "claimValidationRules": [
                {},
                {"claim": "a", "expression": "true"},
                {"claim": "b", "message": "m"},
                {"claim": "b"},
                {"expression": "true", "requiredValue": "v"},
                {"expression": "true"},
                {"expression": "claims.a"},
                {"expression": "user.username == 'a'"},
            ],
            "claimMappings": {
                "username": {"expression": "claims.email", "prefix": ""},
                "groups": {"claim": "groups"},
                "uid": {"claim": "a", "expression": "claims.a"},
                "extra": [
                    {"key": "plain", "valueExpression": "'a'"},
                    {"key": "example.com/Upper", "valueExpression": "'a'"},
                    {"key": "a.k8s.io/b", "valueExpression": "'a'"},
                    {"key": "example.com/a"},
                    {"key": "example.com/a", "valueExpression": "'a'"},
                    {"valueExpression": "'a'"},
                ],
            },
            "userValidationRules": [{}, {"expression": "user.uid"}, {"expression": "user.uid"}, {"expression": "user.name == 'a'"}],
        },
        {"issuer": _ISSUER | {"url": "https://c.invalid"}, "claimMappings": {"username": {"claim": "a", "expression": "claims.a"}, "groups": {"expression": "1 + 'a'"}}},
        {"issuer": _ISSUER | {"url": "https://d.invalid"}, "claimMappings": {"username": {"expression": "claims.?email.orValue('')"}}},
    ],
    "anonymous": {"enabled": False, "conditions": [{"path": "/a"}]},
}  # fmt: skip
