"""Verifies the OpenPGP signature of the file InRelease in Debian's package archive.

That file has the hashes by which all further downloads are verified. The check is written in Python, because
macOS and Windows have no gpgv. It supports only what Debian uses: RSA signatures of version 4 with SHA-256 or
SHA-512. Source: RFC 4880, sections 4.2, 5.2.3, 5.2.4 and 7.
"""

import base64
import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa

# The hash algorithms by their OpenPGP ids.
_HASHES: Final = {8: hashes.SHA256(), 10: hashes.SHA512()}
# The first bytes of a supported signature packet: version 4, a signature of a text document, RSA.
_SIGNATURE_PREFIX: Final = b"\x04\x01\x01"
# Only this many packets are checked, which bounds the work that a hostile mirror can cause.
_PACKETS_MAX: Final = 16


def _rsa_key(modulus: str) -> rsa.RSAPublicKey:
    """Returns the RSA key with this modulus, given in base64, and the usual public exponent."""
    return rsa.RSAPublicNumbers(65537, int.from_bytes(base64.b64decode(modulus))).public_key()


# The signing subkeys of Debian 13, from the package debian-archive-keyring.
DEBIAN_KEYS: Final = (
    # The key of the main archive: B8E5 F131 76D2 A7A7 5220 0280 78DB A3BC 47EF 2265.
    _rsa_key("""
        soJ1ixqCJS83HZRqKj4pS7IEkG/zzeKcPqN1CTH5ljbR7pYVZv26UK/rrf+Dzq6dfZMWmFNLQeb3DzwM+T6RtNJMOO3ONlztFgJ4
        KvmfHP1+6Q7tKaxok1x51n9KyDR15+NN0jexCEhgpUok4lO5fIzoQpVMt2W1TTGBRs1WuVXwUs6fIu0AXAB92EvhXRNb0ECN72dd
        09ubN54IU+gBwpk50kXR43RKCmPPxaU05S3Psd0N4uaqlGMMI/azndhbcmfqbnTiFvwkF9PjxnjUxpFZLg4ggPAeL82fJycjJ6EP
        AHgy7G/T1ZMzwi/TcLQdFq2reZnAKtNKEBg9yfDijbUR7se+nyAPzNVXpo8Smwu/ZJxnwmGjrcjQuzWrI3CpziS7suQ5TZ515F6Z
        kAjun9plnrbKu6lAGWltNru7EOEC7PsyvnMM+RXJ4uS6NBUX7FnSFRmCY7cWWWNC4e6kc2BEr/yiIcZ6vCIpvv67Vnx6z3KvYY8p
        BUN77WShXyIYQyTIOnDYfnr/iax2/tkXBJ6ILWMch5ofRG9Ikr2De1MYvIXP8HZp+vpfyf70q416zc/H/ZlLePDIy6ZLLDD1R3zN
        pj2i6KgSDT+80t7lS2eZmmFGkSQ05IO9nrPQxYPbdw8VUgsLD03rfDA0TwxBVe6tnA106h6FdCc62xXFgUM=
    """),
    # The key of the security archive: 89C8 7ACE A5DD 6B8E 6A70 6880 8E9F 8312 05B4 BA95.
    _rsa_key("""
        oQW1hsaOfilAB8s9w0m5WaRY87+9VtQzbnHkYTX1DlLLt5WSniNXXd43Iad+u35mguftq7IOQImc7hsJoZhbYKNXwdiJgjxl7mn3
        sSjKyc6SyCZtGMWZzc1mrhFpmRk7ouFI2eg4wfnNFL2qUoSKEcQQoF3JEzvsOEYHBOf2mpAD4ejw+BsiR1/MwFGVttWZkvTXTY9y
        uP/LgXCAiNJkYcL1wRc+T5gTj2PZ+YSOYigvHCkfBdAhtSUYbTbE4cdEtPX0/nUAJxjxKNj08E3MY4uThh3FmHzOKjJ37hAIzhjA
        mIehpCg81jIXNpK6KZwND9+OuHStrGeKXlTqdp8dJuBrnKnbaIWdFHfXSTnIa42kuDm/e7OG0rYvnHdL26D8Z2aouIvBkto7xQb/
        HZCm75/UOEzSXcf69hgZQcYB32Watj++7hmZ9SYwMyhqTaVuClBt6eyzrMRg1D9ZIymza8qt+ZvwU1yIQzYs8H3QpcFZipLRXQKU
        6XBz5ZP7SLt3NXzn5l2bZFr/KAyTlw9LItq2m636HQlO30Uzi0S3PKR/N0vx0pQK+BXumgEDM83XVKRubjQwYBYtLQVwf1b6Zc9D
        97dWH3U06551lNnrGKiIvwTLvIrv8k3tHk/DxTcCS4vbNukUp7Q+W5QJUZb04dJbKvGTkG8za2eF2yEoJs8=
    """),
)


def signed_text(document: bytes, keys: Sequence[rsa.RSAPublicKey]) -> str | None:
    """Returns the text of a clear-signed document, or None unless one of the keys has signed it."""
    body, _, armor = document.partition(b"\n\n")[2].partition(b"\n-----BEGIN PGP SIGNATURE-----\n")
    # The signature covers the text without dash escapes and trailing whitespace, and with CRLF line endings.
    lines = [line.removeprefix(b"- ").rstrip(b" \t") for line in body.split(b"\n")]
    # The base64 data follows the armor's headers, and ends at the checksum ("=") or the closing line ("-").
    encoded = re.split(rb"\n[=-]", (b"\n" + armor).partition(b"\n\n")[2], maxsplit=1)[0]
    try:
        packets = base64.b64decode(encoded)
    except ValueError:
        return None
    text = b"\r\n".join(lines)
    if any(_has_signed(key, packet, text) for packet in _packets(packets) for key in keys):
        return b"\n".join(lines).decode(errors="replace")
    return None


def _packets(data: bytes) -> Iterator[bytes]:
    """Yields the bodies of up to _PACKETS_MAX packets. A corrupt length yields a body that won't verify."""
    for _ in range(_PACKETS_MAX):
        if len(data) < 3:
            return
        if not data[0] & 0x40:
            # The old packet format: the two lowest bits give the size of the length field.
            start = 1 + (1 << (data[0] & 3))
            size = int.from_bytes(data[1:start])
        elif data[1] < 192:
            # The new format, with a length of one byte.
            start = 2
            size = data[1]
        else:
            # The new format, with a length of two bytes.
            start = 3
            size = ((data[1] - 192) << 8) + data[2] + 192
        yield data[start : start + size]
        data = data[start + size :]


def _has_signed(key: rsa.RSAPublicKey, packet: bytes, text: bytes) -> bool:
    """Whether `packet` is the body of a valid signature of `text` by this key."""
    if len(packet) < 6 or not packet.startswith(_SIGNATURE_PREFIX) or packet[3] not in _HASHES:
        return False
    # The signed part of the packet has a header of six bytes, and then the hashed subpackets.
    hashed_end = 6 + int.from_bytes(packet[4:6])
    unhashed_end = hashed_end + 2 + int.from_bytes(packet[hashed_end : hashed_end + 2])
    # Skip two fields of two bytes each: a copy of the digest's first bytes, and the signature's bit length.
    signature = packet[unhashed_end + 4 :].rjust(key.key_size // 8, b"\0")
    version_4_trailer = b"\x04\xff" + hashed_end.to_bytes(4)
    signed = text + packet[:hashed_end] + version_4_trailer
    with contextlib.suppress(InvalidSignature):
        key.verify(signature, signed, padding.PKCS1v15(), _HASHES[packet[3]])
        return True
    return False
