"""Describes the Secret whose keys sign and encrypt the data of browsers' sessions.

The leader keeps this Secret while the dashboard is published and the cluster has a sign-in provider. So its
existence also tells the masters and the controllers of routes that browsers can sign in. When it is deleted,
the leader makes new keys, which ends the sessions of all protected applications.
"""

from typing import Final, NamedTuple

from orchestra.pb import core

# The Secret's namespace and name.
SESSION_KEYS_KEY: Final = ("kube-system", "orchestra-session-keys")
KEY_BYTES: Final = 32


class SessionKeys(NamedTuple):
    """The content of the Secret."""

    # The origin of the published dashboard, such as https://dash.example.com.
    url: str
    # Identifies the provider for which the keys were made. Another provider gets new keys.
    provider: str
    # Signs the tickets and the cookies of protected applications. The masters and the proxies have it.
    proxy_key: bytes
    # Encrypts the `state` of a sign-in, and refresh tokens. Only the masters have it.
    master_key: bytes

    def secret_data(self) -> dict[str, bytes]:
        """Returns the field `data` of the Secret."""
        return {
            "url": self.url.encode(),
            "provider": self.provider.encode(),
            "proxy-key": self.proxy_key,
            "master-key": self.master_key,
        }


def read_session_keys(secret: core.Secret | None) -> SessionKeys | None:
    """Returns the content of the Secret, or None if it is missing or damaged."""
    if secret is None:
        return None
    keys = SessionKeys(
        url=secret.data.get("url", b"").decode(errors="replace"),
        provider=secret.data.get("provider", b"").decode(errors="replace"),
        proxy_key=secret.data.get("proxy-key", b""),
        master_key=secret.data.get("master-key", b""),
    )
    is_complete = keys.url and len(keys.proxy_key) == KEY_BYTES and len(keys.master_key) == KEY_BYTES
    return keys if is_complete else None
