"""Signs texts as Debian's archive does, with a key of the tests."""

import base64
import functools

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa


@functools.cache
def key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, 2048)


def clear_signed(text: str, *, new_format: bool = False) -> bytes:
    hashed = b"\x04\x01\x01\x08\x00\x06\x05\x02\x00\x00\x00\x01"
    signed = text.replace("\n", "\r\n").encode() + hashed + b"\x04\xff" + len(hashed).to_bytes(4)
    body = hashed + b"\x00\x02ab" + b"..\x08\x00" + key().sign(signed, padding.PKCS1v15(), hashes.SHA256())
    head = (
        b"\xc2" + (len(body) - 192 + (192 << 8)).to_bytes(2)
        if new_format
        else b"\x89" + len(body).to_bytes(2)
    )
    # Debian's files have signatures of other keys too.
    armor = base64.encodebytes(b"\x88\x04\x04\x01\x16\x08" + head + body).decode()
    return (
        f"-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n{text}\n"
        f"-----BEGIN PGP SIGNATURE-----\n\n{armor}=AAAA\n-----END PGP SIGNATURE-----\n"
    ).encode()
