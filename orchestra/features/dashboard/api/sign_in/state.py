"""The parameter `state` of a browser's sign-in, which carries all that the masters need when it returns.

Any master may get the provider's redirect, and a visitor who has not signed in must not cause a write to the
store. So the data travels with the browser, encrypted and authenticated with Fernet. This module does no I/O.
"""

import base64
import hashlib
import hmac
import json
from typing import Final, NamedTuple

from cryptography.fernet import Fernet, InvalidToken

from orchestra.base.errors import BadRequest
from orchestra.features.sign_in.model.tickets import SignInRequest
from orchestra.objects.network.session_keys import SessionKeys

# How long a user may stay at the provider.
STATE_SECONDS: Final = 30 * 60


class PendingSignIn(NamedTuple):
    """A sign-in that waits for the provider's redirect."""

    # As in `oidc.flows.Attempt`.
    nonce: str
    code_verifier: str
    # The proxy's request if the user signs in to an application, and None for the dashboard.
    application: SignInRequest | None


def cipher_of(keys: SessionKeys) -> Fernet:
    """Returns the cipher for the data that only masters may read."""
    return Fernet(base64.urlsafe_b64encode(keys.master_key))


def _hash(browser: str) -> str:
    return hashlib.sha256(browser.encode(errors="replace")).hexdigest()[:32]


def encrypt_state(keys: SessionKeys, pending: PendingSignIn, browser: str, now_seconds: int) -> str:
    """Returns the parameter. `browser` is the value of the browser's random cookie."""
    request = pending.application
    # The callback may reach a master of 0.7.0, which knows only three fields.
    application = request if request is None or request.is_away else request[:3]
    text = json.dumps(
        [_hash(browser), pending.nonce, pending.code_verifier, application], separators=(",", ":")
    )
    return cipher_of(keys).encrypt_at_time(text.encode(), now_seconds).decode()


def decrypt_state(keys: SessionKeys, state: str, browser: str, now_seconds: int) -> PendingSignIn:
    """Reads the parameter, and checks that this browser has begun the sign-in. Raises: BadRequest."""
    token = state.encode(errors="replace")
    try:
        text = cipher_of(keys).decrypt_at_time(token, STATE_SECONDS, now_seconds)
    except InvalidToken:
        raise BadRequest("this attempt to sign in has expired") from None
    browser_hash, nonce, code_verifier, application = json.loads(text)
    if not hmac.compare_digest(browser_hash, _hash(browser)):
        raise BadRequest("this attempt to sign in began in another browser, or this one blocks cookies")
    return PendingSignIn(nonce, code_verifier, SignInRequest(*application) if application else None)
