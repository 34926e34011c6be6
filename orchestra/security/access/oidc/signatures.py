"""Parses ID tokens, which are JSON Web Tokens (JWT), and checks their signatures and standard claims.

The verdicts are those of kube-apiserver, as `tests/integration/features/sign_in/test_verdicts.py` checks.
"""

import base64
import math
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from joserfc import jws
from joserfc.errors import JoseError
from joserfc.jwk import ECKey, RSAKey

from orchestra.base.errors import Unauthorized
from orchestra.security.access.oidc.fetching import Json, json_object, text_in
from orchestra.security.access.oidc.settings import ALGORITHMS

_TOKEN_CHARS_MAX: Final = 120_000
_COMPACT_FORM: Final = re.compile(r"([\w-]+)\.([\w-]+)\.[\w-]*", re.ASCII)
_KEYS_MAX: Final = 100
# How far the provider's clock may be ahead of the master's, for the claim `nbf` (not before).
_LEEWAY_SECONDS: Final = 60
# The end of the year 9999, which is the latest time that can be printed.
_SECONDS_MAX: Final = 253_402_300_799
# The parameters of a public key in a JSON Web Key, by its type.
_KEY_PARAMETERS: Final = {"RSA": ("kty", "n", "e"), "EC": ("kty", "crv", "x", "y")}


class UnverifiedToken(NamedTuple):
    """A parsed token, which must not be trusted until `is_signed_by` has returned True."""

    text: str
    header: Json
    claims: Json

    @property
    def issuer(self) -> str:
        """The claim `iss`."""
        issuer = text_in(self.claims, "iss")
        # Google sometimes leaves out the scheme, and Kubernetes makes the same exception.
        return "https://accounts.google.com" if issuer == "accounts.google.com" else issuer


class SigningKey(NamedTuple):
    """A provider's public key."""

    # The key's `kid`, which may be "".
    id: str
    # The key's parameters as the provider has published them. They identify it even if its ID is reused.
    parameters: tuple[str, ...]
    key: RSAKey | ECKey


class _Registry(jws.JWSRegistry):
    # joserfc's defaults are too small for a header with a certificate chain, and for an 8192-bit key.
    max_header_length = _TOKEN_CHARS_MAX
    max_signature_length = 4096


# Providers add header parameters of their own, which a strict check would refuse.
_REGISTRY: Final = _Registry(algorithms=ALGORITHMS, strict_check_header=False)


def parse_token(text: str) -> UnverifiedToken | None:
    """Parses a token without verifying it. Returns None unless it is a JWT in the compact form."""
    match = _COMPACT_FORM.fullmatch(text) if len(text) <= _TOKEN_CHARS_MAX else None
    if match is None:
        return None
    try:
        header, claims = (json_object(base64.urlsafe_b64decode(f"{part}==")) for part in match.groups())
    except ValueError:
        return None
    return None if header is None or claims is None else UnverifiedToken(text, header, claims)


def parse_key_set(document: Json) -> tuple[SigningKey, ...]:
    """Returns the RSA and elliptic-curve keys of a JSON Web Key Set. Other and invalid keys are left out."""
    entries = document.get("keys")
    if not isinstance(entries, list):
        return ()
    keys = (_parse_key(entry) for entry in entries[:_KEYS_MAX] if isinstance(entry, dict))
    return tuple(key for key in keys if key is not None)


def _parse_key(entry: Json) -> SigningKey | None:
    key_type = text_in(entry, "kty")
    if key_type not in _KEY_PARAMETERS:
        return None
    parameters = {name: text_in(entry, name) for name in _KEY_PARAMETERS[key_type]}
    try:
        key = (RSAKey if key_type == "RSA" else ECKey).import_key({**parameters})
    except (JoseError, ValueError, KeyError):
        return None
    return SigningKey(text_in(entry, "kid"), tuple(parameters.values()), key)


def is_signed_by(token: UnverifiedToken, keys: Sequence[SigningKey]) -> bool:
    """Whether one of the keys has signed a token. A token without a key ID is tried with each of them."""
    key_id = text_in(token.header, "kid")
    return any(_verifies(token, each) for each in keys if not key_id or each.id == key_id)


def _verifies(token: UnverifiedToken, key: SigningKey) -> bool:
    # These parameters change which bytes the signature covers. No ID token has them.
    if "crit" in token.header or "b64" in token.header:
        return False
    try:
        jws.deserialize_compact(token.text, key.key, registry=_REGISTRY)
    except (JoseError, ValueError):
        return False
    return True


def check_standard_claims(
    token: UnverifiedToken, audiences: Sequence[str], algorithms: Sequence[str], now_seconds: float
) -> int:
    """Checks a token's algorithm, audience and start, and returns the Unix time at which it expires.

    The result is at least 1, because elsewhere 0 means that a credential never expires.
    Raises: Unauthorized.
    """
    algorithm = text_in(token.header, "alg")
    if algorithm not in algorithms:
        raise Unauthorized(f"its algorithm {algorithm!r:.40} is not one of {', '.join(algorithms)}")
    claims = token.claims
    for name in ("sub", "nonce", "at_hash"):
        if not isinstance(claims.get(name), str | None):
            raise Unauthorized(f'its claim "{name}" is not a string')
    audience = claims.get("aud")
    own_audiences = audience if isinstance(audience, list) else [audience]
    is_well_formed = all(isinstance(each, str | None) for each in own_audiences)
    if not is_well_formed or not any(each in audiences for each in own_audiences):
        raise Unauthorized(f"it is for the audience {audience!r:.200}, which this cluster does not accept")
    _time_claim(claims, "iat")
    not_before = _time_claim(claims, "nbf")
    if not_before > now_seconds + _LEEWAY_SECONDS:
        raise Unauthorized(f"it is not valid before {format_time(not_before)}: check the master's clock")
    expires_seconds = _time_claim(claims, "exp")
    if not expires_seconds:
        raise Unauthorized('it has no time of expiry in the claim "exp"')
    return expires_seconds


def _time_claim(claims: Json, name: str) -> int:
    """Returns a claim that is a Unix time, as at least 1, or 0 if it is missing. Raises: Unauthorized."""
    value = claims.get(name)
    if value is None:
        return 0
    # Kubernetes also accepts a number in a string.
    if isinstance(value, str) and re.fullmatch(r"-?(0|[1-9][0-9]{0,18})(\.[0-9]+)?", value):
        value = float(value)
    if not isinstance(value, float) or not math.isfinite(value):
        raise Unauthorized(f'its claim "{name}" is not a number')
    return min(max(int(value), 1), _SECONDS_MAX)


def format_time(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"
