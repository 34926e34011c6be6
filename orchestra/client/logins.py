"""The tokens that `orchestra login` has saved, and their renewal.

A context of the configuration file names its "login file", which only its owner can read. The file has an
OpenID Connect ID token, which is the bearer token for the API, and a refresh token. `current_login` renews
the ID token shortly before it expires.

The file has no addresses. Each program renews the token at the masters that it calls anyway, so a change of a
context's addresses or CA certificates also applies to renewals.

Several programs may share a login file. They renew it under a lock, because a provider may accept each
refresh token only once, and may end the user's session if one is used twice.
"""

import contextlib
import json
import os
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import ApiError, NotSupported, OrchestraError, Unauthorized, UsageError
from orchestra.base.system.portability import try_lock

if TYPE_CHECKING:
    from orchestra.pb.access_v1_pb2 import LoginTokens

# A token is renewed this long before it expires, or after half of its lifetime if that is later.
_RENEWAL_MARGIN_SECONDS: Final = 30
REFRESH_SECONDS: Final = 25
_LOCK_SECONDS: Final = 2 * REFRESH_SECONDS


class Login(NamedTuple):
    """The content of a login file. The field names are the keys of its JSON."""

    id_token: str
    # It is "" if the provider has issued none.
    refresh_token: str = ""
    # Unix times by this machine's clock, so a difference from the provider's clock does not matter.
    renew_at: float = 0.0
    expires_at: float = 0.0

    @classmethod
    def from_tokens(cls, tokens: "LoginTokens") -> "Login":
        """Returns the login with the tokens that a master has just sent."""
        expires_at = time.time() + tokens.expires_in_seconds
        margin = min(_RENEWAL_MARGIN_SECONDS, tokens.expires_in_seconds / 2) if tokens.refresh_token else 0
        return cls(
            id_token=tokens.id_token,
            refresh_token=tokens.refresh_token,
            renew_at=expires_at - margin,
            expires_at=expires_at,
        )


class SignedOut(OrchestraError):
    """There is no valid token, and only `orchestra login` can get one."""

    def __init__(self, why: str) -> None:
        super().__init__(f"{why}: run `orchestra login`")


def load_login(path: str) -> Login:
    """Reads a login file. Raises: SignedOut if it is missing or damaged, OrchestraError."""
    try:
        with open(path, "rb") as file:
            content = json.load(file)
        login = Login(*(content[key] for key in Login._fields))
        if not all(map(isinstance, login, (str, str, float, float))):
            raise TypeError
    except FileNotFoundError:
        raise SignedOut("you are not signed in") from None
    except OSError as error:
        raise OrchestraError(f"cannot read {path}: {error.strerror}") from None
    except (ValueError, KeyError, TypeError):
        raise SignedOut(f"{path} is damaged") from None
    return login


@contextlib.contextmanager
def locked(path: str) -> Iterator[None]:
    """Holds the lock for changing a login file. An OSError in the block becomes an OrchestraError."""
    deadline = time.monotonic() + _LOCK_SECONDS
    try:
        os.makedirs(os.path.dirname(path), 0o700, exist_ok=True)
        with open(f"{path}.lock", "ab") as lock:
            while not try_lock(lock.fileno()):
                if time.monotonic() > deadline:
                    raise OrchestraError(f"another program keeps {path}.lock locked")
                time.sleep(0.05)
            yield
    except OSError as error:
        raise OrchestraError(f"cannot write {path}: {error.strerror}") from None


def save_login(path: str, login: Login) -> None:
    """Writes a login file. Call it inside `locked`."""
    from pathlib import Path

    from orchestra.client.context_writing import write_file

    write_file(Path(path), json.dumps(login._asdict()).encode(), is_secret=True)


def current_login(path: str, server: str, authorities: bytes) -> Login:
    """Returns a login whose ID token is valid. A renewal blocks until a master answers.

    `server` has the masters' comma-separated addresses, and `authorities` their CA certificates as PEM.
    Raises: OrchestraError.
    """
    login = load_login(path)
    if time.time() < login.renew_at:
        return login
    with locked(path):
        # Another program may have renewed it meanwhile.
        login = load_login(path)
        if time.time() < login.renew_at:
            return login
        if not login.refresh_token:
            raise SignedOut("your sign-in has expired")
        try:
            renewed = Login.from_tokens(_refresh(login.refresh_token, server, authorities))
        except (Unauthorized, NotSupported) as error:
            raise SignedOut(f"your sign-in has ended ({error.message})") from None
        except ApiError as error:
            if time.time() >= login.expires_at:
                raise OrchestraError(f"cannot renew your sign-in: {error.message}") from None
            # The old token still works, so do not try again at each call.
            renewed = login._replace(renew_at=login.expires_at)
        save_login(path, renewed)
        return renewed


def require_safe_channel(server: str, authorities: bytes) -> None:
    """Raises UsageError if a refresh token would leave this machine without TLS."""
    if not authorities and not all(map(is_loopback, server.split(","))):
        raise UsageError(
            f"a refresh token is sent to {server} only over TLS, which needs the cluster's CA certificates"
        )


def _refresh(refresh_token: str, server: str, authorities: bytes) -> "LoginTokens":
    """Asks a master for new tokens. It uses a thread, because the caller's may be running an event loop."""
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    from orchestra.aio.rpc.services import stub
    from orchestra.client.authentication import Anonymous
    from orchestra.client.connection import RETRY_SECONDS_DEFAULT, Connection
    from orchestra.pb import access_v1_pb2 as pb

    require_safe_channel(server, authorities)
    service = pb.DESCRIPTOR.services_by_name["SignIn"]

    async def refresh() -> pb.LoginTokens:
        connection = Connection(
            server,
            deadline_seconds=REFRESH_SECONDS,
            retry_seconds=RETRY_SECONDS_DEFAULT,
            credentials=Anonymous(authorities),
        )
        try:
            tokens: pb.LoginTokens = await connection.unary(
                lambda endpoint: stub(endpoint.channel, service, endpoint.metadata).Refresh,
                pb.RefreshRequest(refresh_token=refresh_token),
                write=True,
            )
            return tokens
        finally:
            await connection.close()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: asyncio.run(refresh())).result()
