"""Signs and verifies ServiceAccount tokens, which are JSON Web Tokens with Kubernetes' claims.

The library joserfc is imported lazily, because it has 55 modules and many masters never verify a token.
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
from orchestra.base.base64url import decode_base64url
from orchestra.base.errors import Unauthorized
from orchestra.base.uuids import uuid4_of
from orchestra.security.auth.model import service_account_user
from orchestra.security.pki.keys import load_private

if TYPE_CHECKING:
    from joserfc.jwk import ECKey, GuestProtocol

# This URL is both the tokens' issuer (`iss`) and an audience (`aud`) of the cluster's API.
AUDIENCE: Final = f"https://{CLUSTER_TLS_NAME}"
# The audiences of a token whose request names none. The first is kubeadm's default, which programs that were
# written for Kubernetes expect.
DEFAULT_AUDIENCES: Final = ("https://kubernetes.default.svc.cluster.local", AUDIENCE)
# The cluster's own API accepts a token that has any of these audiences.
API_AUDIENCES: Final = (*DEFAULT_AUDIENCES, "https://kubernetes.default.svc")
_ALGORITHM: Final = "ES256"


class Claims(NamedTuple):
    """The claims of a token. A token that names a pod or a Secret is valid only while that object exists."""

    # The ID of the signing key.
    key: str
    namespace: str
    # The name of the ServiceAccount.
    account: str
    account_uid: str
    audiences: tuple[str, ...]
    # Unix times.
    issued_seconds: int
    expires_seconds: int
    pod: str = ""
    pod_uid: str = ""
    # Orchestra's own claim. If a node requested the token for a pod, this is the ID of the credential that
    # the node uses to authenticate to masters. Revoking that credential also revokes the token.
    holder: str = ""
    secret: str = ""
    secret_uid: str = ""
    # If `pod` is set, this is the pod's node, and does not affect the token's validity. Otherwise the token
    # is valid only while this Node exists.
    node: str = ""
    node_uid: str = ""
    # The claim `jti`. If it is empty, `sign` generates one.
    id: str = ""
    # Orchestra's own claim. If a person requested the token, this is a hash of the person's name. Revoking a
    # provider's user of that name also revokes the token.
    requester: str = ""


def sign(claims: Claims, private_key: bytes) -> str:
    """Returns the signed token for these claims. `private_key` is an elliptic-curve key in PEM."""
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
    if claims.requester:
        content["orchestra.dev/requester"] = claims.requester
    # This does not use joserfc, whose checks take longer than the signing: a master signs a token for each
    # pod that starts.
    # Source: RFC 7515 §7.1, RFC 7518 §3.4.
    signing_input = _header(claims.key) + b"." + _base64url(json.dumps(content).encode())
    r, s = decode_dss_signature(load_private(private_key).sign(signing_input, ec.ECDSA(hashes.SHA256())))
    return (signing_input + b"." + _base64url(r.to_bytes(32) + s.to_bytes(32))).decode()


@lru_cache(maxsize=8)
def _header(key: str) -> bytes:
    return _base64url(json.dumps({"alg": _ALGORITHM, "kid": key}).encode())


def _base64url(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def verify(token: str, keys: Mapping[str, bytes]) -> Claims:
    """Verifies only a token's signature, and returns its claims. Raises: Unauthorized.

    `keys` maps the ID of each signing key to the private key.
    """
    from joserfc import jwt
    from joserfc.errors import JoseError

    def key_of(signed: "GuestProtocol") -> "ECKey":
        # `keys` may be a protobuf map, in which `keys[…]` would create an entry for an unknown ID.
        return _json_web_key(keys.get(signed.headers()["kid"], b""))

    try:
        decoded = jwt.decode(token, key_of, algorithms=[_ALGORITHM])
        content = decoded.claims
        bound = content["kubernetes.io"]
        account = bound["serviceaccount"]
        pod, secret, node = (bound.get(each, {}) for each in ("pod", "secret", "node"))
        return Claims(
            key=decoded.header["kid"],
            namespace=bound["namespace"],
            account=account["name"],
            account_uid=account["uid"],
            audiences=tuple(content["aud"]),
            issued_seconds=content["iat"],
            expires_seconds=content["exp"],
            pod=pod.get("name", ""),
            pod_uid=pod.get("uid", ""),
            holder=content["orchestra.dev/holder"],
            secret=secret.get("name", ""),
            secret_uid=secret.get("uid", ""),
            node=node.get("name", ""),
            node_uid=node.get("uid", ""),
            id=content.get("jti", ""),
            requester=content.get("orchestra.dev/requester", ""),
        )
    except (JoseError, ValueError, KeyError, TypeError, AttributeError):
        raise Unauthorized(
            "the token is damaged, or not from this cluster: get one with `orchestra user create NAME` or "
            "`orchestra create token SERVICEACCOUNT`"
        ) from None


def unverified_secret_binding(token: bytes) -> tuple[str, str] | None:
    """Returns the signing key's ID and the UID of the Secret that a token is bound to.

    It returns None if the token is malformed, names another issuer, or is bound to no Secret. The signature
    is not verified, so the result must not be used to grant access.
    """
    try:
        header, content = (json.loads(decode_base64url(part + b"==")) for part in token.split(b".")[:2])
        binding = str(header["kid"]), str(content["kubernetes.io"]["secret"]["uid"])
        return binding if content["iss"] == AUDIENCE else None
    except (ValueError, KeyError, TypeError, RecursionError):
        return None


def issuer_configuration(key_set_url: str) -> dict[str, Any]:
    """Returns the OpenID discovery document of the token issuer."""
    return {
        "issuer": AUDIENCE,
        "jwks_uri": key_set_url,
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": [_ALGORITHM],
    }


def key_set(keys: Mapping[str, bytes]) -> dict[str, Any]:
    """Returns the public keys of the signing keys, which are given by ID, as a JSON Web Key Set."""
    return {
        "keys": [
            _json_web_key(keys[id_]).as_dict(private=False, kid=id_, alg=_ALGORITHM, use="sig")
            for id_ in sorted(keys)
        ]
    }


@lru_cache(maxsize=8)
def _json_web_key(private_key: bytes) -> "ECKey":
    from joserfc.jwk import ECKey

    return ECKey.import_key(private_key)
