"""The keys of the gRPC metadata in calls between clients, masters and agents.

A follower answers a `Session` call with a redirect to the leader, or relays the call to it.

The keys are part of the protocol and cannot change, so some differ from the names of their constants.
"""

import time
from collections.abc import Iterable
from typing import Final

# In a `Session` call: the address of the master to which the agent has just lost its connection. If that is
# the leader's address, the leader may have died. The follower therefore waits briefly for the election of a
# new leader, and redirects the agent to the lost one only if none is elected.
LOST_MASTER: Final = "orchestra-lost"
# In a `Session` call with LOST_MASTER: if that master is still the leader and the follower can reach it, the
# follower should relay the call, because the agent's own network path to the leader may be broken.
WANTS_RELAY: Final = "orchestra-wants-relay"
# In a `Session` call: asks a follower to relay the call instead of redirecting it. In a large cluster, this
# spreads the agents' TLS connections over all masters.
RELAY_VIA_FOLLOWER: Final = "orchestra-held"
# A (key, value) pair. A client sends it if it could retry the call at another master. A master that cannot
# serve the call now then fails it at once, instead of waiting.
HAS_OTHER_MASTERS: Final = ("orchestra-has-others", "true")
# In a call that a master forwards to the leader: that master's name. Such a call is not forwarded again.
FORWARDED_BY: Final = "orchestra-forwarded-by"
# In a response: the master's time, in nanoseconds since the Unix epoch. Clients use it to measure clock skew.
MASTER_TIME: Final = "orchestra-time"
# In a stream that an agent opens for logs, exec and the like: the ID of the `OpenStream` message with which
# the master has asked the agent to open it.
OPEN_STREAM_ID: Final = "orchestra-relay"
# In any call: "Bearer TOKEN".
AUTHORIZATION: Final = "authorization"
# Kubernetes' user impersonation. The values are percent-encoded, and each group has an entry of its own.
IMPERSONATE_USER: Final = "impersonate-user"
IMPERSONATE_GROUP: Final = "impersonate-group"
IMPERSONATE_UID: Final = "impersonate-uid"
# A prefix, followed by the percent-encoded key of one of the user's extra attributes.
IMPERSONATE_EXTRA: Final = "impersonate-extra-"
# In a response's trailing metadata, once for each warning. The value is UTF-8.
WARNING: Final = "orchestra-warning-bin"

# A smaller difference between two clocks may just be the response's latency.
_CLOCKS_APART_NS: Final = 2_000_000_000


def impersonation_metadata(user: str, groups: Iterable[str]) -> tuple[tuple[str, str], ...]:
    from urllib.parse import quote

    return (
        (IMPERSONATE_USER, quote(user, ":@")),
        *((IMPERSONATE_GROUP, quote(group, ":@")) for group in groups),
    )


def clock_ahead_ns(master_time: str) -> int:
    """Returns how far the master's clock is ahead of this machine's, or 0 if they differ by less than 2 s.

    `master_time` is the value of MASTER_TIME in a response.
    """
    if not master_time.isdecimal():
        return 0
    ahead_ns = int(master_time) - time.time_ns()
    return ahead_ns if abs(ahead_ns) > _CLOCKS_APART_NS else 0
