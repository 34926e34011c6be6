"""Reads a provider's discovery document, and recognizes the products that need special treatment."""

import enum
from typing import NamedTuple

from orchestra.security.access.oidc.fetching import Json, ProviderError, is_https_url, text_in, texts_in


class Product(enum.Enum):
    """The software of a provider, where the standard's way does not work with it."""

    OTHER = enum.auto()
    ENTRA_ID = enum.auto()
    GITLAB = enum.auto()
    GOOGLE = enum.auto()
    KEYCLOAK = enum.auto()


class Discovery(NamedTuple):
    """The fields of a discovery document that Orchestra uses. An endpoint that the provider lacks is "".

    Source: OpenID Connect Discovery 1.0 §3, RFC 8628 §4, RFC 8414 §2.
    """

    product: Product
    jwks_uri: str
    authorization_endpoint: str
    token_endpoint: str
    userinfo_endpoint: str
    device_authorization_endpoint: str
    revocation_endpoint: str
    end_session_endpoint: str
    scopes_supported: tuple[str, ...]
    token_endpoint_auth_methods_supported: tuple[str, ...]
    code_challenge_methods_supported: tuple[str, ...]


def parse_discovery(document: Json, issuer: str) -> Discovery:
    """Reads a discovery document. Endpoints without HTTPS count as missing. Raises: ProviderError."""
    own_issuer = text_in(document, "issuer")
    if own_issuer != issuer:
        raise ProviderError(
            f"the provider calls itself {own_issuer!r:.300}, and the configured issuer must be exactly that"
        )

    def endpoint(name: str) -> str:
        url = text_in(document, name)
        return url if is_https_url(url) else ""

    if not endpoint("jwks_uri"):
        raise ProviderError("the provider's discovery document has no https URL in jwks_uri")
    return Discovery(
        _product_of(document),
        endpoint("jwks_uri"),
        endpoint("authorization_endpoint"),
        endpoint("token_endpoint"),
        endpoint("userinfo_endpoint"),
        endpoint("device_authorization_endpoint"),
        endpoint("revocation_endpoint"),
        endpoint("end_session_endpoint"),
        texts_in(document, "scopes_supported"),
        texts_in(document, "token_endpoint_auth_methods_supported"),
        texts_in(document, "code_challenge_methods_supported"),
    )


def _product_of(document: Json) -> Product:
    if text_in(document, "issuer") == "https://accounts.google.com":
        return Product.GOOGLE
    if text_in(document, "token_endpoint").endswith("/protocol/openid-connect/token"):
        return Product.KEYCLOAK
    if "cloud_instance_name" in document:
        return Product.ENTRA_ID
    if "groups_direct" in texts_in(document, "claims_supported"):
        return Product.GITLAB
    return Product.OTHER
