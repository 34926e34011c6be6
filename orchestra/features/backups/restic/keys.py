"""restic's keys, as "References, Design" in its manual describes them.

A repository's *master key* encrypts its files. A *key file* has the master key, encrypted with a key that
scrypt derives from a password. Each restic process would spend half a second on that. So Orchestra opens the
user's key file itself, and gives each process a key file of its own, which needs no costly derivation.
"""

import base64
import contextlib
import hashlib
import hmac
import json
import os
import secrets
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.poly1305 import Poly1305

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.restic import derived_keys

_NONCE_BYTES: Final = 16
_TAG_BYTES: Final = 16
OVERHEAD_BYTES: Final = _NONCE_BYTES + _TAG_BYTES
_SECRET_BYTES: Final = 64
_SALT_BYTES: Final = 64
# scrypt's N, r and p for the user's password. restic chooses the same N and r, which take 32 MiB, and the p
# that takes half a second: about 7 on a server, and 1 or 2 on a Raspberry Pi.
_COST: Final = (1 << 15, 8, 12)
# A key file must not be able to exhaust this machine. The limits are for N * r, and for N * r * p.
_MEMORY_MAX: Final = 1 << 21
_WORK_MAX: Final = 1 << 26


class Key:
    """AES-256-CTR with Poly1305-AES."""

    def __init__(self, secret: bytes) -> None:
        """Splits `secret` into the key for the cipher, and `k` and `r` for the MAC."""
        if len(secret) != _SECRET_BYTES:
            raise ValueError("a key has the wrong length")
        self.secret = secret
        self._cipher = algorithms.AES(secret[:32])
        self._mac_cipher = algorithms.AES(secret[32:48])

    @classmethod
    def random(cls) -> "Key":
        return cls(os.urandom(_SECRET_BYTES))

    def encrypt(self, plain: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        body = Cipher(self._cipher, modes.CTR(nonce)).encryptor().update(plain)
        return b"".join((nonce, body, self._tag(nonce, body)))

    def decrypt(self, sealed: bytes) -> bytes:
        """Returns the plain bytes once their tag is verified. Raises: OrchestraError."""
        nonce = sealed[:_NONCE_BYTES]
        body = sealed[_NONCE_BYTES:-_TAG_BYTES]
        if not body or not hmac.compare_digest(self._tag(nonce, body), sealed[-_TAG_BYTES:]):
            raise OrchestraError("a file of the restic repository is damaged")
        return Cipher(self._cipher, modes.CTR(nonce)).decryptor().update(body)

    def _tag(self, nonce: bytes, body: bytes) -> bytes:
        encrypted_nonce = Cipher(self._mac_cipher, modes.ECB()).encryptor().update(nonce)
        return Poly1305.generate_tag(self.secret[48:] + encrypted_nonce, body)


class _Derivation(NamedTuple):
    """scrypt's inputs, besides the password."""

    salt: bytes
    n: int
    r: int
    p: int

    def key(self, password: str) -> Key:
        return Key(derived_keys.derive(password, self.salt, _SECRET_BYTES, n=self.n, r=self.r, p=self.p))


class Password:
    """A password, which derives its key only once for each salt. The methods block meanwhile.

    New key files share a salt with one that it has opened, so one derivation serves a whole cluster. That
    helps no attacker, who needs to guess the password for only one of the repositories anyway.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        self._for_new_files = _Derivation(os.urandom(_SALT_BYTES), *_COST)

    def open(self, key_files: Iterable[bytes]) -> Key | None:
        """Returns the master key in the first of the files that this password opens."""
        for content in key_files:
            # A damaged file does not hide the others.
            with contextlib.suppress(OrchestraError, ValueError, KeyError, TypeError, RecursionError):
                derivation, sealed = _parse_key_file(content)
                fields = json.loads(derivation.key(self._text).decrypt(sealed))
                parts = fields["encrypt"], fields["mac"]["k"], fields["mac"]["r"]
                master_key = Key(b"".join(map(base64.b64decode, parts)))
                if derivation[1:] == _COST:
                    self._for_new_files = derivation
                return master_key
        return None

    def key_file(self, master_key: Key) -> bytes:
        """Returns a new key file that this password opens."""
        derivation = self._for_new_files
        return _key_file(master_key, derivation, derivation.key(self._text))


def temporary_key(master_key: Key) -> tuple[str, bytes]:
    """Returns a random password of 256 bits, which nobody can guess, and a key file that it opens at once."""
    password = secrets.token_hex(32)
    derivation = _Derivation(os.urandom(_SALT_BYTES), n=2, r=1, p=1)
    # A backup makes one for each volume, and they must not displace the costly keys in `derived_keys`.
    secret = Scrypt(derivation.salt, _SECRET_BYTES, *derivation[1:]).derive(password.encode())
    return password, _key_file(master_key, derivation, Key(secret))


def file_name(content: bytes) -> str:
    """Returns the name of any file of a repository but `config`, and the ID of a blob."""
    return hashlib.sha256(content).hexdigest()


def _parse_key_file(content: bytes) -> tuple[_Derivation, bytes]:
    """Returns how the user's key is derived, and the encrypted master key."""
    fields = json.loads(content)
    n, r, p = (fields[name] for name in ("N", "r", "p"))
    is_positive = all(isinstance(each, int) and each > 0 for each in (n, r, p))
    if fields["kdf"] != "scrypt" or not is_positive or max(n, p) * r > _MEMORY_MAX or n * r * p > _WORK_MAX:
        raise ValueError("the key derivation is not supported")
    # RFC 7914 demands this.
    if n.bit_length() > 16 * r:
        raise ValueError("scrypt's N is too large for its r")
    return _Derivation(base64.b64decode(fields["salt"]), n, r, p), base64.b64decode(fields["data"])


def _key_file(master_key: Key, derivation: _Derivation, user_key: Key) -> bytes:
    secret = master_key.secret
    mac = {"k": _base64(secret[32:48]), "r": _base64(secret[48:])}
    plain = json.dumps({"mac": mac, "encrypt": _base64(secret[:32])}).encode()
    fields = {
        "created": datetime.now(UTC).isoformat(),
        "username": "orchestra",
        "kdf": "scrypt",
        "N": derivation.n,
        "r": derivation.r,
        "p": derivation.p,
        "salt": _base64(derivation.salt),
        "data": _base64(user_key.encrypt(plain)),
    }
    return json.dumps(fields).encode()


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
