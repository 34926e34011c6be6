"""The cluster-wide sign-in setting, which `orchestra sign-in enable` stores in the Trust record.

The Trust record is not an API object, so no RBAC rule for Secrets or ConfigMaps gives access to it. The
client secret in it is encrypted with a key of the keyring, which backups do not contain.
"""

from orchestra.base.log import get_logger
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.oidc.settings import (
    STORED_SOURCE,
    ProviderSettings,
    Rule,
    groups_from_flags,
    username_from_flags,
)
from orchestra.security.pki.encryption import seal, unseal

log = get_logger("access")


def _location(stored: pb.SignInSetting) -> bytes:
    """Returns the associated data of the encryption, which ties a secret to its provider."""
    return f"sign-in {stored.issuer}".encode()


def set_client_secret(stored: pb.SignInSetting, secret: str, keyring: pb.Keyring) -> None:
    """Encrypts the client secret with the newest key, and puts it into the setting. "" removes it."""
    stored.secret_key = len(keyring.secret_keys) if secret else 0
    stored.sealed_client_secret = b""
    if secret:
        stored.sealed_client_secret = seal(keyring.secret_keys[-1], secret.encode(), _location(stored))


def client_secret_of(stored: pb.SignInSetting, keyring: pb.Keyring) -> str:
    """Decrypts the client secret. It is "" if there is none, and until this master has received the key."""
    if not 0 < stored.secret_key <= len(keyring.secret_keys):
        return ""
    key = keyring.secret_keys[stored.secret_key - 1]
    try:
        return unseal(key, stored.sealed_client_secret, _location(stored)).decode()
    except ValueError as error:
        # Tokens can be verified without the secret, so this must not stop authentication.
        log.error("cannot decrypt the client secret: run `orchestra sign-in enable` again", why=error)
        return ""


def settings_of(stored: pb.SignInSetting, client_secret: str) -> ProviderSettings:
    return ProviderSettings(
        issuer=stored.issuer,
        audiences=(stored.client_id,),
        certificate_authority=stored.certificate_authority,
        username=username_from_flags(stored.issuer, stored.username_claim, stored.username_prefix),
        groups=groups_from_flags(stored.groups_claim, stored.groups_prefix),
        claim_rules=tuple(Rule(claim, value) for claim, value in sorted(stored.required_claims.items())),
        source=STORED_SOURCE,
        client_secret=client_secret,
        scopes=tuple(stored.scopes),
        allows_system_names=False,
        allows_unverified_email=stored.allows_unverified_email,
    )
