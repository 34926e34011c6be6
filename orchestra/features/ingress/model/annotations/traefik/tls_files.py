"""Reads the certificates and keys in the Secrets and ConfigMaps that Traefik's custom resources name.

The functions raise Unusable. Their `owner` is the custom resource, whose namespace has these objects.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.traefik.fields import Unusable
from orchestra.features.ingress.model.annotations.traefik.references import Referenced
from orchestra.features.ingress.model.pem_bundles import certificates_in, private_key_in
from orchestra.objects.kinds import CONFIG_MAP, SECRET

_AUTHORITY_KEYS: Final = ("tls.ca", "ca.crt")


def authorities_in_secret(owner: Referenced, name: str) -> bytes:
    """Returns a Secret's certificate authorities as clean PEM."""
    return _authorities(f'the Secret "{name}"', owner.neighbor(SECRET, name).data)


def authorities_in_config_map(owner: Referenced, name: str) -> bytes:
    """Returns a ConfigMap's certificate authorities as clean PEM."""
    data = owner.neighbor(CONFIG_MAP, name).data
    return _authorities(f'the ConfigMap "{name}"', {key: text.encode() for key, text in data.items()})


def client_certificate(owner: Referenced, name: str) -> bytes:
    """Returns the certificate chain and then the key of a TLS Secret."""
    data = owner.neighbor(SECRET, name).data
    key = "tls.crt"
    try:
        chain = certificates_in(data.get(key, b""))
        key = "tls.key"
        return chain + private_key_in(data.get(key, b""))
    except ValueError as error:
        raise Unusable(f'{key} in the Secret "{name}" {error}') from None


def _authorities(subject: str, data: Mapping[str, bytes]) -> bytes:
    keys = [key for key in _AUTHORITY_KEYS if key in data] or (list(data) if len(data) == 1 else [])
    if not keys:
        raise Unusable(f"{subject} has neither {' nor '.join(_AUTHORITY_KEYS)}")
    try:
        return certificates_in(data[keys[0]])
    except ValueError as error:
        raise Unusable(f"{keys[0]} in {subject} {error}") from None
