"""Adds the claims that a provider serves only at its UserInfo endpoint to an ID token.

Authelia and Zitadel leave the email address out of ID tokens, and GitLab the groups. The master that gets a
token from the provider fetches what is missing, once, and appends it: `ID_TOKEN~CLAIMS~SIGNATURE`. So every
master accepts the result without calling the provider. CLAIMS is a JSON object in base64url, and SIGNATURE is
an HMAC of all that precedes it. A token that lacks nothing stays a plain ID token.

Source: OpenID Connect Core 1.0 §5.3.
"""

import base64
import hmac
import json
from collections.abc import Sequence
from typing import Final

from orchestra.base.base64url import decode_base64url
from orchestra.base.errors import Unauthorized, Unavailable
from orchestra.security.access.oidc.fetching import Fetcher, Json, ProviderError, json_object, text_in
from orchestra.security.access.oidc.settings import ProviderSettings
from orchestra.security.access.oidc.signatures import parse_token

# It may occur in a bearer token, and does not occur in a JSON Web Token.
_SEPARATOR: Final = "~"


def missing_claims(settings: ProviderSettings, claims: Json) -> list[str]:
    """Returns the claims that the settings name, and that a token neither has nor names a source for."""
    named = [each.claim for each in (settings.username, settings.groups, settings.uid)]
    named += [rule.claim for rule in settings.claim_rules]
    distributed = claims.get("_claim_names")
    present = claims | distributed if isinstance(distributed, dict) else claims
    return [name for name in named if name and name not in present]


async def fetch_claims(
    fetcher: Fetcher, endpoint: str, access_token: str, subject: str, names: Sequence[str]
) -> Json:
    """Returns those of the claims `names` that the UserInfo endpoint has. Raises: ProviderError."""
    if not (access_token and access_token.isascii() and access_token.isprintable()):
        raise ProviderError(f"the provider has sent no usable access token for {endpoint:.300}")
    headers = (("accept", "application/json"), ("authorization", f"Bearer {access_token}"))
    response = await fetcher.send("renewal", endpoint, headers)
    if response.status != 200:
        raise ProviderError(f"{endpoint:.300} answered with status {response.status}")
    # The signature of a signed response adds nothing, because TLS has authenticated the provider.
    signed = parse_token(response.body.decode(errors="replace").strip())
    claims = signed.claims if signed else json_object(response.body)
    if claims is None:
        raise ProviderError(f"{endpoint:.300} did not answer with a JSON object")
    if not subject or text_in(claims, "sub") != subject:
        raise ProviderError(f"{endpoint:.300} describes another user than the ID token")
    # An address must not arrive without the provider's verdict on it.
    wanted = [*names, "email_verified"] if "email" in names else names
    return {name: claims[name] for name in wanted if name in claims}


def append_claims(id_token: str, claims: Json, keys: Sequence[bytes]) -> str:
    """Returns the bearer token with these claims, signed with the last key. Raises: Unavailable."""
    if not claims:
        return id_token
    if not keys:
        raise Unavailable("this master does not have the cluster's keys yet: try again")
    signed = id_token + _SEPARATOR + _encode(json.dumps(claims, separators=(",", ":")).encode())
    return signed + _SEPARATOR + _signature(keys[-1], signed)


def id_token_of(token: str) -> str:
    """Returns a bearer token without any appended claims."""
    return token.partition(_SEPARATOR)[0]


def appended_claims(token: str, keys: Sequence[bytes]) -> Json:
    """Returns the claims that a master has appended to a token, if any. Raises: Unauthorized."""
    signed, separator, signature = token.rpartition(_SEPARATOR)
    if not separator:
        return {}
    if not token.isascii() or not any(
        hmac.compare_digest(_signature(key, signed), signature) for key in keys
    ):
        raise Unauthorized("none of the cluster's current keys has signed it. Run `orchestra login`")
    return json_object(decode_base64url(signed.partition(_SEPARATOR)[2] + "==")) or {}


def _signature(key: bytes, text: str) -> str:
    return _encode(hmac.digest(key, f"user info {text}".encode(errors="replace"), "sha256"))


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()
