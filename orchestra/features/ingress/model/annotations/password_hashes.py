"""Recognizes the password hashes of the ingress proxy's basic authentication, and estimates their cost.

The cost matters because all routes share the proxy: each check of a password blocks one of its threads, and
HAProxy also computes each hash of crypt(3) once when it reloads.
"""

import re
from typing import Final, NamedTuple

# The limit on the time that a proxy spends on the hashes of one namespace when it reloads. It is enough for
# about 50 bcrypt hashes of cost 10. HAProxy offers crypt(3) only through a `userlist`, whose parser tries
# each hash, and Lua is too slow for bcrypt. So this time cannot be avoided.
NAMESPACE_LOAD_MS_MAX: Final = 3100
# One check must stay far below the two seconds after which HAProxy aborts, also on a small Arm board.
_BCRYPT_COST_MAX: Final = 12
_SHA_ROUNDS_MAX: Final = 200_000

_CHARACTER: Final = "[./0-9A-Za-z]"
# Printable ASCII without `$` and `:`.
_SALT_CHARACTER: Final = "[!-#%-9;-~]"
_SHA1: Final = re.compile(r"\{S?SHA\}(?=.{28,200}$)([+/0-9A-Za-z]{4})*[+/0-9A-Za-z]{2}[+/0-9A-Za-z=]{2}")
_MD5_CRYPT: Final = re.compile(rf"\$(apr1|1)\${_SALT_CHARACTER}{{0,8}}\${_CHARACTER}{{22}}")
_BCRYPT: Final = re.compile(rf"\$2[aby]\$(0[4-9]|[12][0-9]|3[01])\${_CHARACTER}{{53}}")
_SHA_CRYPT: Final = re.compile(
    rf"\$[56]\$(?:rounds=([0-9]{{4,9}})\$)?(?!rounds=){_SALT_CHARACTER}{{0,16}}\$(?:{_CHARACTER}{{43}}){{1,2}}"
)
_DES_CRYPT: Final = re.compile(rf"{_CHARACTER}{{13}}")


class HashCost(NamedTuple):
    """The CPU time that the proxy spends on a password hash."""

    # The estimated time of one check on a current server, in milliseconds.
    check_ms: float
    # Whether HAProxy computes it with crypt(3). Otherwise a Lua script does.
    uses_crypt: bool

    @property
    def load_ms(self) -> float:
        """The estimated time that it adds to a reload."""
        return self.check_ms if self.uses_crypt else 0


def hash_cost(password_hash: str) -> HashCost:
    """Returns the cost of a hash.

    Raises: ValueError if it is not supported. The text completes "The user has ...", and never has the hash.
    """
    if _SHA1.fullmatch(password_hash):
        return HashCost(0.1, uses_crypt=False)
    if _MD5_CRYPT.fullmatch(password_hash):
        return HashCost(3, uses_crypt=False)
    if _DES_CRYPT.fullmatch(password_hash):
        return HashCost(0.1, uses_crypt=True)
    if found := _BCRYPT.fullmatch(password_hash):
        cost = int(found[1])
        if cost > _BCRYPT_COST_MAX:
            raise ValueError(f"a bcrypt hash of cost {cost}, and the limit is {_BCRYPT_COST_MAX}")
        return HashCost(2**cost / 17, uses_crypt=True)
    if found := _SHA_CRYPT.fullmatch(password_hash):
        rounds = int(found[1] or 5000)
        if rounds > _SHA_ROUNDS_MAX:
            raise ValueError(f"a SHA-crypt hash with {rounds} rounds, and the limit is {_SHA_ROUNDS_MAX}")
        return HashCost(rounds / 1000, uses_crypt=True)
    raise ValueError("no password hash in a supported format")
