"""Entry point of the subprocess that generates WireGuard keys.

Its argument is the number of keys. For each, it prints a line with the private and the public key in hex.
"""

import sys

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey


def key_line() -> str:
    """Returns the line for a new key."""
    key = X25519PrivateKey.generate()
    private = bytearray(key.private_bytes_raw())
    # WireGuard stores a key in the "clamped" form of RFC 7748, section 5, which denotes the same key. With
    # that form in the file too, the agent can compare the two.
    private[0] &= 248
    private[31] = private[31] & 127 | 64
    return f"{private.hex()} {key.public_key().public_bytes_raw().hex()}\n"


if __name__ == "__main__":
    sys.stdout.writelines(key_line() for _ in range(int(sys.argv[1])))
