"""Signs and reads the tokens of ServiceAccounts: JSON Web Tokens with Kubernetes' claims.

joserfc is imported where it is used, because many masters never read a token, and it has 55 modules.
"""

import base64
import json
import secrets
from collections.abc import Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.base.errors import Unauthorized
from orchestra.base.uuids import uuid4_of
from orchestra.security.auth.model import service_account_user
from orchestra.security.pki.keys import load_private

if TYPE_CHECKING:
    from joserfc.jwk import ECKey

# The issuer. It is also an audience of the cluster's own API, and the only one that release 0.4.0 knows.
AUDIENCE: Final = f"https://{CLUSTER_TLS_NAME}"
# The audiences of a token for which none are named. Programs expect the first, which is kubeadm's.
DEFAULT_AUDIENCES: Final = ("https://kubernetes.default.svc.cluster.local", AUDIENCE)
# A token for any of these is for the cluster's own API.
API_AUDIENCES: Final = (*DEFAULT_AUDIENCES, "https://kubernetes.default.svc")
_ALGORITHM: Final = "ES256"


class Claims(NamedTuple):
    """What a token says.

    key: the id of the signing key. holder: the credential of the node that asked for it. node: that of its
    pod, or else the one with which it ends. id: `sign` makes one up if it is empty.
    """

    key: str
    namespace: str
    account: str
    account_uid: str
    audiences: tuple[str, ...]
    issued_seconds: int
    expires_seconds: int
    pod: str = ""
    pod_uid: str = ""
    holder: str = ""
    secret: str = ""
    secret_uid: str = ""
    node: str = ""
    node_uid: str = ""
    id: str = ""


def sign(claims: Claims, private_key: bytes) -> str:
    """The token."""
    bound: dict[str, Any] = {
        "namespace": claims.namespace,
        "serviceaccount": {"name": claims.account, "uid": claims.account_uid},
    }
    if claims.pod:
        bound["pod"] = {"name": claims.pod, "uid": claims.pod_uid}
    if claims.secret:
        bound["secret"] = {"name": claims.secret, "uid": claims.secret_uid}
    if claims.node:
        bound["node"] = {"name": claims.node, **({"uid": claims.node_uid} if claims.node_uid else {})}
    content = {
        "iss": AUDIENCE,
        "sub": service_account_user(claims.namespace, claims.account).name,
        "aud": list(claims.audiences),
        "iat": claims.issued_seconds,
        "nbf": claims.issued_seconds,
        "jti": claims.id or uuid4_of(secrets.randbits(128)),
        "exp": claims.expires_seconds,
        "kubernetes.io": bound,
        "orchestra.dev/holder": claims.holder,
    }
    # A master signs one for each pod that starts, and joserfc takes longer for its checks than for signing.
    # Source: RFC 7515 §7.1, RFC 7518 §3.4.
    signed = _header(claims.key) + b"." + _part(json.dumps(content).encode())
    r, s = decode_dss_signature(load_private(private_key).sign(signed, ec.ECDSA(hashes.SHA256())))
    return (signed + b"." + _part(r.to_bytes(32) + s.to_bytes(32))).decode()


@lru_cache(maxsize=8)
def _header(key: str) -> bytes:
    return _part(json.dumps({"alg": _ALGORITHM, "kid": key}).encode())


def _part(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def verify(token: str, keys: Mapping[str, bytes]) -> Claims:
    """Checks the signature, and nothing else. keys: by id. Raises: Unauthorized."""
    from joserfc import jwt
    from joserfc.errors import JoseError

    def key_of(signed: Any) -> "ECKey":
        # Not `keys[…]`: a protobuf map would add the key.
        return _key(keys.get(signed.headers()["kid"], b""))

    try:
        found = jwt.decode(token, key_of, algorithms=[_ALGORITHM])
        content, bound = found.claims, found.claims["kubernetes.io"]
        account = bound["serviceaccount"]
        pod, secret, node = (bound.get(each, {}) for each in ("pod", "secret", "node"))
        return Claims(
            found.header["kid"], bound["namespace"], account["name"], account["uid"], tuple(content["aud"]),
            content["iat"], content["exp"], pod.get("name", ""), pod.get("uid", ""),
            content["orchestra.dev/holder"], secret.get("name", ""), secret.get("uid", ""),
            node.get("name", ""), node.get("uid", ""), content.get("jti", ""),
        )  # fmt: skip
    except (JoseError, ValueError, KeyError, TypeError, AttributeError):
        raise Unauthorized(
            "the token is damaged, or not from this cluster: get one with `orchestra user create NAME` or "
            "`orchestra create token SERVICEACCOUNT`"
        ) from None


def claimed_secret(token: bytes) -> tuple[str, str] | None:
    """Returns the signing key's id and the Secret's uid, if Orchestra has made the token for a Secret.

    It checks no signature, so the result must not give anybody a right.
    """
    try:
        header, content = (
            json.loads(base64.urlsafe_b64decode(part + b"==")) for part in token.split(b".")[:2]
        )
        found = str(header["kid"]), str(content["kubernetes.io"]["secret"]["uid"])
        return found if content["iss"] == AUDIENCE else None
    except (ValueError, KeyError, TypeError, RecursionError):
        return None


def issuer_configuration(key_set_url: str) -> dict[str, Any]:
    """The document of OpenID discovery."""
    return {
        "issuer": AUDIENCE,
        "jwks_uri": key_set_url,
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": [_ALGORITHM],
    }


def key_set(keys: Mapping[str, bytes]) -> dict[str, Any]:
    """The public halves of the keys, as a JSON Web Key Set. keys: by id."""
    return {
        "keys": [
            _key(keys[id_]).as_dict(private=False, kid=id_, alg=_ALGORITHM, use="sig") for id_ in sorted(keys)
        ]
    }


@lru_cache(maxsize=8)
def _key(private_key: bytes) -> "ECKey":
    from joserfc.jwk import ECKey

    return ECKey.import_key(private_key)
