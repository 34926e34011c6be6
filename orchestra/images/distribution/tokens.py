"""Parses a registry's authentication challenge, and builds the requests for a token.

Sources: https://distribution.github.io/distribution/spec/auth/token/ and …/spec/auth/oauth/.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple
from urllib.parse import urlencode

from yarl import URL

from orchestra.images.distribution.endpoints import Login
from orchestra.images.oci.documents import load_object, member
from orchestra.images.oci.errors import FormatError

RESPONSE_BYTES_MAX: Final = 1 << 16
# Some token servers support only GET, and some only POST. After one of these statuses, try the other method.
TRY_OTHER_METHOD_STATUSES: Final = (400, 401, 404, 405)
_PARAMETER: Final = re.compile(r'\b(\w+)=(?:"((?:[^"\\]|\\.)*)"|([^\s,]*))')


class TokenRequest(NamedTuple):
    """One HTTP request for a token."""

    method: str
    url: URL
    headers: Mapping[str, str]
    body: bytes | None = None


def bearer_challenge(headers: Iterable[str]) -> dict[str, str] | None:
    """Returns the parameters of the first WWW-Authenticate header that names a token server."""
    for header in headers:
        found = _PARAMETER.findall(header)
        parameters = {key.lower(): re.sub(r"\\(.)", r"\1", quoted) or bare for key, quoted, bare in found}
        if header.lower().startswith("bearer ") and "realm" in parameters:
            return parameters
    return None


def token_requests(challenge: Mapping[str, str], scope: str, login: Login) -> list[TokenRequest]:
    """Returns the requests for a token, in the order in which to try them.

    There is always a GET, as Docker sends it. With credentials, there is also an OAuth 2 POST.
    `scope` is the access to ask for, such as "repository:library/nginx:pull".

    Raises: ValueError if the challenge's realm is no URL.
    """
    realm = URL(challenge["realm"])
    scopes = sorted({scope, *challenge.get("scope", "").split()})
    service = {"service": challenge["service"]} if "service" in challenge else {}
    url = realm.extend_query(service).extend_query(scope=scopes)
    if not any(login):
        return [TokenRequest("GET", url, {})]
    basic = Login(login.username, login.password or login.identity_token).basic()
    get = TokenRequest("GET", url, {"Authorization": basic})
    if login.identity_token:
        grant = {"grant_type": "refresh_token", "refresh_token": login.identity_token}
    else:
        grant = {"grant_type": "password", "username": login.username, "password": login.password}
    form = urlencode(
        service | grant | {"client_id": "orchestra", "scope": " ".join(scopes)}, errors="replace"
    )
    post = TokenRequest("POST", realm, {"Content-Type": "application/x-www-form-urlencoded"}, form.encode())
    return [post, get] if login.identity_token else [get, post]


def token_in(data: bytes) -> str:
    """Returns the token in a token server's response body.

    Raises: FormatError. The caller adds the server's name, to which "its" in the message refers.
    """
    answer = load_object(data, what="its answer", bytes_max=RESPONSE_BYTES_MAX)
    if not (token := member(answer, "access_token", str) or member(answer, "token", str)):
        raise FormatError("its answer has no token")
    return token
