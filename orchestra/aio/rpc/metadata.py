"""Metadata keys of calls between agents, masters and clients."""

import time
from collections.abc import Iterable
from typing import Final

# Sent with an agent's Session call: the address of the master that the agent has just lost.
LOST_MASTER: Final = "orchestra-lost"
# Sent with an agent's Session call: if that master still leads, the agent wants its session relayed to it.
WANTS_RELAY: Final = "orchestra-wants-relay"
# Sent with an agent's Session call in a large cluster: a master that follows is to hold the connection and
# relay the session. That master sends it on to the leader.
HELD: Final = "orchestra-held"
# Sent with a call by a client that knows other masters: one that cannot serve it now says so at once.
HAS_OTHERS: Final = ("orchestra-has-others", "true")
# Sent with a call that a master forwards to the leader: the forwarding master. It is not forwarded again.
FORWARDED_BY: Final = "orchestra-forwarded-by"
# Sent with a response: the master's time. Units: nanoseconds since the Unix epoch.
MASTER_TIME: Final = "orchestra-time"
# Sent with a stream that an agent opens: the id of the master's request (OpenStream) that it belongs to.
RELAY: Final = "orchestra-relay"
# Sent with a call: "Bearer TOKEN".
AUTHORIZATION: Final = "authorization"
# Sent with a call: the user to act as, and once for each of its groups. Percent-encoded.
IMPERSONATE_USER: Final = "impersonate-user"
IMPERSONATE_GROUP: Final = "impersonate-group"
IMPERSONATE_UID: Final = "impersonate-uid"
# Followed by the key of one of that user's further attributes, which is percent-encoded too.
IMPERSONATE_EXTRA: Final = "impersonate-extra-"
# Sent with the status of a response, once for each warning. UTF-8.
WARNING: Final = "orchestra-warning-bin"

# Smaller differences may be the response's travel time.
_CLOCKS_APART_NS: Final = 2_000_000_000


def acting_as(user: str, groups: Iterable[str]) -> tuple[tuple[str, str], ...]:
    """The metadata of a call on behalf of another user."""
    from urllib.parse import quote

    return (
        (IMPERSONATE_USER, quote(user, ":@")),
        *((IMPERSONATE_GROUP, quote(group, ":@")) for group in groups),
    )


def clock_ahead_ns(master_time: str) -> int:
    """How far the master's clock is ahead of this machine's; 0 if they differ by less than 2 s.

    master_time: MASTER_TIME of a response.
    """
    if not master_time.isdecimal():
        return 0
    ahead_ns = int(master_time) - time.time_ns()
    return ahead_ns if abs(ahead_ns) > _CLOCKS_APART_NS else 0
