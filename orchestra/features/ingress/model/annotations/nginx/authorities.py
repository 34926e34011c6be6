"""Reads the certificate authorities in the Secret that auth-tls-secret or proxy-ssl-secret names."""

from typing import Final

from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.values import integer_parser
from orchestra.features.ingress.model.pem_bundles import certificates_in, limit_depth, revocation_lists_in
from orchestra.pb import core

# The routes have a copy of the Secret's content for each host or path. This limits all copies together.
_COPIES_BYTES_MAX: Final = 16 * 1024 * 1024


def parse_depth(value: str) -> int:
    """Parses how many intermediate certificates a chain may have. As in ingress-nginx, 0 counts as 1."""
    return integer_parser(0, 100)(value) or 1


def read_authorities(
    reader: AnnotationReader,
    annotation: str,
    secret: core.Secret,
    depth: int | None,
    *,
    of_servers: bool = False,
) -> tuple[bytes, bytes]:
    """Returns a Secret's ca.crt and ca.crl as clean PEM. An invalid one refuses the Ingress."""
    file = "ca.crt"
    try:
        if file not in secret.data:
            raise ValueError("is missing")
        authorities = certificates_in(secret.data[file])
        if depth is not None:
            authorities = limit_depth(authorities, depth, may_be_servers=of_servers)
        file = "ca.crl"
        return authorities, revocation_lists_in(secret.data[file]) if secret.data.get(file) else b""
    except ValueError as error:
        reader.refusals.append(why_unusable(reader, annotation, f"{file} {error}"))
        return b"", b""


def why_unusable(reader: AnnotationReader, annotation: str, why: str) -> str:
    """Returns the message that the Secret of an annotation cannot be used."""
    key = reader.keys[annotation]
    return f'The Secret "{reader.text(annotation)}" of the annotation {key} is not usable: {why}'


def fits_copies(reader: AnnotationReader, annotation: str, size: int, copies: int) -> bool:
    """Whether the routes may have this many copies of `size` bytes. If not, it refuses the Ingress."""
    if size * copies <= _COPIES_BYTES_MAX:
        return True
    why = f"its {copies} copies would have more than {_COPIES_BYTES_MAX >> 20} MiB. Split the Ingress"
    reader.refusals.append(why_unusable(reader, annotation, why))
    return False
