"""Fuzz targets for what OpenID Connect reads: tokens, a provider's documents, and the configuration file."""

import base64
import json
import warnings
from contextlib import suppress

from joserfc import jwt
from joserfc.jwk import ECKey, RSAKey

from orchestra.aio.http1 import RequestHead
from orchestra.base.errors import Unauthorized, UsageError
from orchestra.features.sign_in.commands.flows import redirect_query
from orchestra.objects.cel import CostBudget, OutOfBudget
from orchestra.security.access.oidc import signatures, user_info
from orchestra.security.access.oidc.claims import ClaimMapper
from orchestra.security.access.oidc.configuration import with_file_content
from orchestra.security.access.oidc.discovery import parse_discovery
from orchestra.security.access.oidc.fetching import ProviderError, json_object
from orchestra.security.access.oidc.settings import ALGORITHMS, AuthenticationSettings

_FILE = b"""
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous: {enabled: true, conditions: [{path: /readyz}]}
jwt:
- issuer: {url: "https://a.example", audiences: [a, b], audienceMatchPolicy: MatchAny}
  claimValidationRules: [{claim: hd, requiredValue: a}]
  claimMappings:
    username: {claim: email, prefix: ""}
    groups: {claim: groups, prefix: "a:"}
    uid: {expression: claims.sub}
    extra: [{key: a.example/b, valueExpression: "claims.?org.?id.orValue([])"}]
  userValidationRules: [{expression: "user.uid != ''", message: none}]
"""
_CLAIMS = {
    "iss": "https://a.example",
    "aud": ["a"],
    "sub": "1",
    "hd": "a",
    "exp": 2e9,
    "nbf": "1",
    "email": "a@a.example",
    "email_verified": True,
    "groups": ["a"],
    "org": {"id": ["b"]},
}
_KEY = ECKey.generate_key("P-256", {"kid": "k"})
_KEY_SET = {"keys": [key.as_dict(private=False) for key in (_KEY, RSAKey.generate_key(2048, {"kid": "k"}))]}
_KEYS = signatures.parse_key_set(_KEY_SET)
_HEADER, _PAYLOAD, _SIGNATURE = jwt.encode({"alg": "ES256", "kid": "k"}, _CLAIMS, _KEY).split(".")
_TOKEN = signatures.parse_token(f"{_HEADER}.{_PAYLOAD}.{_SIGNATURE}")
_APPENDED = {"groups": ["b"]}
_MAPPER = ClaimMapper(with_file_content(AuthenticationSettings(), _FILE).providers[0])


def id_tokens(data):
    """As a whole token, as its header, and as its claims. No change keeps the signature valid."""
    part = base64.urlsafe_b64encode(data).decode().rstrip("=")
    for text in (
        data.decode(errors="replace"),
        f"{part}.{_PAYLOAD}.{_SIGNATURE}",
        f"{_HEADER}.{part}.{_SIGNATURE}",
    ):
        token = signatures.parse_token(text)
        if token is None:
            continue
        if signatures.is_signed_by(token, _KEYS):
            assert (token.header, token.claims) == (_TOKEN.header, _TOKEN.claims)
        try:
            signatures.format_time(signatures.check_standard_claims(token, ["a"], ALGORITHMS, 1e9))
            user = _MAPPER.user_of(token.claims, CostBudget())
        except (Unauthorized, OutOfBudget) as error:
            str(error).encode()
        else:
            json.dumps(user, ensure_ascii=False).encode()


def appended_claims(data):
    """Only the claims that a master has signed are accepted."""
    with suppress(Unauthorized):
        assert user_info.appended_claims(data.decode(errors="replace"), [b"key"]) in ({}, _APPENDED)


def provider_documents(data):
    redirect_query(RequestHead("GET", data.decode("latin-1"), {}), "state")
    if (document := json_object(data)) is not None:
        # joserfc warns of a short key.
        with warnings.catch_warnings(action="ignore"):
            signatures.is_signed_by(_TOKEN, signatures.parse_key_set(document))
        with suppress(ProviderError):
            parse_discovery(document, "https://a.example")


def authentication_files(data):
    try:
        settings = with_file_content(AuthenticationSettings(), data)
    except UsageError:
        return
    for provider in settings.providers:
        with suppress(Unauthorized, OutOfBudget):
            ClaimMapper(provider).user_of(_TOKEN.claims, CostBudget())


_DISCOVERY = {"issuer": "https://a.example", "jwks_uri": "https://[::1]:443/k", "scopes_supported": ["a"]}
SEEDS = (
    (id_tokens, [_TOKEN.text.encode(), json.dumps(_CLAIMS).encode(), b'{"alg":"RS256","kid":"k","typ":"a","x5c":[],"jwk":{}}']),
    (appended_claims, [user_info.append_claims("a.b.c", _APPENDED, [b"key"]).encode()]),
    (provider_documents, [json.dumps(_KEY_SET).encode(), json.dumps(_DISCOVERY).encode(), b"/?state=state&code=a"]),
    (authentication_files, [_FILE]),
)  # fmt: skip
