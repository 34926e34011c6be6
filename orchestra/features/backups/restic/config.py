"""Makes the file `config` of a new repository. `restic init` would take seconds to calibrate scrypt."""

import json
import secrets
from typing import Final

from orchestra.features.backups.restic.keys import Key

# The format with compression.
_VERSION: Final = 2
_POLYNOMIAL_DEGREE: Final = 53


def new_config(master_key: Key) -> bytes:
    """The chunker's polynomial is random and secret, so that the sizes of chunks do not identify files."""
    polynomial = 0
    while not is_irreducible(polynomial):
        polynomial = 1 << _POLYNOMIAL_DEGREE | secrets.randbits(_POLYNOMIAL_DEGREE) | 1
    fields = {"version": _VERSION, "id": secrets.token_hex(32), "chunker_polynomial": f"{polynomial:x}"}
    return master_key.encrypt(json.dumps(fields).encode())


def is_irreducible(polynomial: int) -> bool:
    """Ben-Or's test, for a polynomial over GF(2) whose coefficients are the bits of a number."""
    degree = polynomial.bit_length() - 1
    x = 0b10
    power = x
    for _ in range(degree // 2):
        # Squaring moves bit i to 2i.
        power = _remainder(int(f"{power:b}", 4), polynomial)
        if _gcd(polynomial, power ^ x) != 1:
            return False
    return degree > 0


def _remainder(dividend: int, divisor: int) -> int:
    while dividend.bit_length() >= divisor.bit_length():
        dividend ^= divisor << (dividend.bit_length() - divisor.bit_length())
    return dividend


def _gcd(first: int, second: int) -> int:
    return _gcd(second, _remainder(first, second)) if second else first
