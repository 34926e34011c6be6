"""Parses the annotations that put an Ingress or an HTTPRoute behind the cluster's sign-in.

A route for which `read_sign_in` raises an error must not be served.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.network.session_keys import SessionKeys
from orchestra.objects.times import parse_duration_ns
from orchestra.pb import routes_v1_pb2 as routes

SIGN_IN: Final = "orchestra.dev/sign-in"
SIGN_IN_TTL: Final = "orchestra.dev/sign-in-ttl"
# The value of SIGN_IN that admits every user of the cluster's sign-in provider.
ANY_USER: Final = "any"
DEFAULT_TTL_SECONDS: Final = 12 * 3600
# A ticket can be redeemed for five minutes. A session that is shorter could be over when it begins.
TTL_SECONDS_MIN: Final = 600
TTL_SECONDS_MAX: Final = 30 * 86400
_ENTRIES_MAX: Final = 200
_NAME_CHARS_MAX: Final = 253
_EXPECTATION: Final = f'"{ANY_USER}", or a list such as "group:family, user:ada@example.com"'
_OWN_PREFIX: Final = "orchestra.dev/"


class CannotProtect(ValueError):
    """A route asks for sign-in, but cannot get it. The message is for users, and has no final full stop."""


def asks_for_sign_in(annotations: Mapping[str, str]) -> bool:
    """Whether an object has an annotation for sign-in, even a misspelled or an empty one."""
    return any(map(_is_about_sign_in, annotations))


def _is_about_sign_in(key: str) -> bool:
    if not key.startswith(_OWN_PREFIX):
        return False
    letters = "".join(filter(str.isalpha, key.removeprefix(_OWN_PREFIX).lower()))
    return letters.startswith("signin")


def read_sign_in(annotations: Mapping[str, str]) -> routes.SignIn:
    """Returns who is admitted and for how long, for an object that `asks_for_sign_in`.

    The result still needs `add_keys`. Raises: CannotProtect.
    """
    for key in sorted(filter(_is_about_sign_in, annotations)):
        if key not in (SIGN_IN, SIGN_IN_TTL):
            raise CannotProtect(f"There is no annotation {key}. Did you mean {SIGN_IN}?")
    if SIGN_IN not in annotations:
        raise CannotProtect(f"The annotation {SIGN_IN_TTL} needs {SIGN_IN}, or else nobody has to sign in")
    sign_in = _parse_admitted(annotations[SIGN_IN].strip())
    sign_in.ttl_seconds = DEFAULT_TTL_SECONDS
    if SIGN_IN_TTL in annotations:
        sign_in.ttl_seconds = _parse_ttl(annotations[SIGN_IN_TTL].strip())
    return sign_in


def add_keys(sign_in: routes.SignIn, keys: SessionKeys | None) -> None:
    """Adds the cluster's part of the settings. Raises: CannotProtect if browsers cannot sign in."""
    if keys is None:
        raise CannotProtect(
            f"The annotation {SIGN_IN} needs a sign-in provider (`orchestra sign-in enable`) and a published "
            "dashboard, at which users sign in (`orchestra dashboard publish HOST`)"
        )
    sign_in.url = keys.url
    sign_in.key = keys.proxy_key


def _parse_admitted(value: str) -> routes.SignIn:
    if value == ANY_USER:
        return routes.SignIn(admits_any_user=True)
    entries = [entry.strip() for entry in value.replace("\n", ",").split(",") if entry.strip()]
    if not entries:
        raise CannotProtect(f"The annotation {SIGN_IN} is empty. It has to be {_EXPECTATION}")
    if len(entries) > _ENTRIES_MAX:
        raise CannotProtect(f"The annotation {SIGN_IN} has more than {_ENTRIES_MAX} entries. Use a group")
    sign_in = routes.SignIn()
    for entry in dict.fromkeys(entries):
        kind, _, name = entry.partition(":")
        name = name.strip()
        is_valid_name = 0 < len(name) <= _NAME_CHARS_MAX and name.isprintable()
        # A name may have spaces, so a forgotten comma would otherwise become part of one.
        lacks_comma = " user:" in name or " group:" in name
        if kind not in ("user", "group") or not is_valid_name or lacks_comma:
            raise CannotProtect(f"The annotation {SIGN_IN} has to be {_EXPECTATION}, but has {entry[:80]!r}")
        names = sign_in.users if kind == "user" else sign_in.groups
        names.append(name)
    return sign_in


def _parse_ttl(value: str) -> int:
    expectation = f"The annotation {SIGN_IN_TTL} has to be a duration from 10m to 720h"
    try:
        seconds = parse_duration_ns(value) // NS_PER_SECOND
    except ValueError:
        raise CannotProtect(expectation) from None
    if not TTL_SECONDS_MIN <= seconds <= TTL_SECONDS_MAX:
        raise CannotProtect(expectation)
    return seconds
