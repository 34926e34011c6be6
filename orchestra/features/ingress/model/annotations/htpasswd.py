"""Reads the users for an Ingress's basic authentication from an htpasswd file, or from a map of hashes.

A user whose line cannot be used is left out, and so cannot sign in. No message contains a hash or a password,
because people who may not read the Secret can read the Ingress's events.
"""

import base64
import hashlib
import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.features.ingress.model.annotations.password_hashes import NAMESPACE_LOAD_MS_MAX, hash_cost
from orchestra.objects.syntax.encodings import decode_text
from orchestra.objects.syntax.tree import Unreadable
from orchestra.pb import routes_v1_pb2 as routes

_USERS_MAX: Final = 2000
_PROBLEMS_MAX: Final = 3
_USER_NAME: Final = re.compile(rb"[^\x00-\x1f:\x7f]{1,255}")
_PLAIN: Final = b"{PLAIN}"
_ADVICE: Final = "Write such lines with `htpasswd -nB USER`"


class Users(NamedTuple):
    """The usable users of a file."""

    users: list[routes.BasicAuth.User]
    # Why other users are left out, or why there are none, as sentences without the last full stop. Or "".
    problem: str


def parse_htpasswd(data: bytes) -> Users:
    """Parses lines of the form USER:HASH or USER:HASH:COMMENT, in any encoding and with any line ends."""
    try:
        data = decode_text(data).encode()
    except Unreadable:
        # The file has a legacy encoding such as Latin-1. Like nginx, compare its names byte by byte.
        data = data.removeprefix(b"\xef\xbb\xbf")
    entries = []
    for number, padded_line in enumerate(data.splitlines(), 1):
        line = padded_line.strip()
        if line and not line.startswith(b"#"):
            name, _, rest = line.partition(b":")
            entries.append((f"line {number}", name, rest))
    return _usable_users(entries)


def parse_user_map(data: Mapping[str, bytes]) -> Users:
    """Parses a Secret's data in which each key is a user, and its value is that user's hash."""
    return _usable_users(
        (f'the key "{name[:60]}"', name.encode(), data[name].removeprefix(b"\xef\xbb\xbf"))
        for name in sorted(data)
    )


def _usable_users(entries: Iterable[tuple[str, bytes, bytes]]) -> Users:
    """Each entry has its place for a message, the user's name, and the hash with an optional comment."""
    users = []
    seen = set()
    problems = []
    load_ms = 0.0
    for count, (place, name, rest) in enumerate(entries, 1):
        if count > _USERS_MAX:
            return Users([], f"It has more than {_USERS_MAX} users. Use external authentication instead")
        # As in nginx, a user's first line counts.
        if name in seen:
            continue
        seen.add(name)
        password_hash = _hash_of(name, rest.partition(b":")[0].strip())
        try:
            if not _USER_NAME.fullmatch(name):
                raise ValueError("no valid user name")
            load_ms += hash_cost(password_hash).load_ms
        except ValueError as problem:
            problems.append(f"{place} has {problem}")
        else:
            users.append(routes.BasicAuth.User(name=name, hash=password_hash))
    if load_ms > NAMESPACE_LOAD_MS_MAX:
        return Users(
            [], "Its hashes take too long to load. Use fewer users, a lower bcrypt cost, or auth-url"
        )
    if not problems:
        return Users(users, "" if users else f"It has no lines of the form USER:HASH. {_ADVICE}")
    more = f"; and {len(problems) - _PROBLEMS_MAX} more" if len(problems) > _PROBLEMS_MAX else ""
    listed = "; ".join(problems[:_PROBLEMS_MAX])
    return Users(users, f"{listed[0].upper()}{listed[1:]}{more}. {_ADVICE}")


def _hash_of(name: bytes, field: bytes) -> str:
    """Returns the hash in a line's second field. A plain password is hashed, so that no node gets it."""
    if not field.startswith(_PLAIN):
        return field.decode(errors="replace")
    # The salt must not change, or each translation would change the route.
    salt = name[:32]
    digest = hashlib.sha1(field.removeprefix(_PLAIN) + salt, usedforsecurity=False).digest()
    return "{SSHA}" + base64.b64encode(digest + salt).decode()
