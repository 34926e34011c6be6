"""The message size limits, deadlines and keep-alive settings of all gRPC servers and channels.

In the constants `PEER_*`, a peer is another master.
"""

from typing import Final, NamedTuple

# The largest request. A stored object may have 1.5 MiB, but a batch of pod statuses from an agent, or a large
# server-side apply, needs more.
REQUEST_BYTES_MAX: Final = 4 * 1024 * 1024
# The largest response, such as a page of a list or a batch of watch events.
RESPONSE_BYTES_MAX: Final = 16 * 1024 * 1024
# The largest response that gRPC libraries accept by default.
GRPC_DEFAULT_RESPONSE_BYTES_MAX: Final = 4 * 1024 * 1024
# The largest message between masters. A Raft log entry is at most as large as a request, and a large entry is
# sent in a message of its own.
PEER_BYTES_MAX: Final = 16 * 1024 * 1024
# The most metadata of a call. An error lists all invalid fields of a request in the trailing metadata, and
# gRPC's default of 8 KiB has room for only about thirty.
METADATA_BYTES_MAX: Final = 256 * 1024
# Concurrent streams on one connection, and calls on all connections of a server.
STREAMS_PER_CONNECTION_MAX: Final = 4096
CALLS_MAX: Final = 16_384
# The most connections that a server accepts. Each node's agent needs one.
CONNECTIONS_MAX: Final = 16_384

UNARY_SECONDS_DEFAULT: Final = 10.0
# The server's limit for a unary call, whatever deadline the caller has set.
UNARY_SECONDS_MAX: Final = 60.0

# The back-off between attempts to connect. The minimum is the lowest that grpcio accepts. The gRPC
# implementations add jitter.
RECONNECT_MS_MIN: Final = 100
RECONNECT_MS_MAX: Final = 1000
# The default timeout of one attempt to connect.
CONNECT_MS_MAX: Final = 3000
# How long a server waits for a new connection's handshake, and how many handshakes may be unfinished at once.
HANDSHAKE_MS_MAX: Final = 10_000
HANDSHAKES_MAX: Final = 1024
# The shortest time between two DNS look-ups of the same name.
DNS_RESOLUTION_MS_MIN: Final = 1000


class Keepalive(NamedTuple):
    """The settings of HTTP/2 keep-alive pings, which detect a dead peer."""

    # A ping is sent after this long without any data from the peer.
    interval_ms: int
    # The connection is closed if the peer does not respond to the ping within this time.
    timeout_ms: int
    # Whether to ping also while no call is open.
    without_calls: bool
    # How long a client waits for a new connection.
    connect_ms: int = CONNECT_MS_MAX
    # Whether a peer that does not answer pings stays connected as long as its kernel acknowledges TCP
    # segments.
    allows_pauses: bool = False
    # If not 0, the upper limit of `probe_timeout_ms`.
    probe_timeout_ms_max: int = 0
    # If not 0, pings are sent only at this longer interval, to detect a frozen process. The kernel's TCP
    # keep-alives then detect a dead machine, within `interval_ms + timeout_ms`. Linux only.
    slow_ping_interval_ms: int = 0

    @property
    def ping_interval_ms(self) -> int:
        return self.slow_ping_interval_ms or self.interval_ms

    @property
    def probe_interval_ms(self) -> int:
        """How often an agent that knows several masters pings its current master, to decide on a failover."""
        return self.ping_interval_ms * 9 // 10

    @property
    def probe_timeout_ms(self) -> int:
        """How long that agent waits for a response before it tries to connect through another master.

        It is shorter than `timeout_ms`, so that the agent can reconnect before the keep-alive ends its
        session.
        """
        timeout_ms = max(self.timeout_ms - 1200, self.timeout_ms * 2 // 5)
        return min(timeout_ms, self.probe_timeout_ms_max or timeout_ms)


# For both sides of a session. It detects within 3 s a machine that has died or was cut off.
SESSION_KEEPALIVE: Final = Keepalive(interval_ms=1000, timeout_ms=2000, without_calls=True)
# For the agent's side. The agent puts its own timeout around each attempt to connect, so `connect_ms` is only
# an upper bound.
AGENT_KEEPALIVE: Final = SESSION_KEEPALIVE._replace(connect_ms=60_000)
# For sessions in the largest clusters, and for connections that relay them. It detects a dead peer in 10 s.
LARGE_CLUSTER_KEEPALIVE: Final = Keepalive(interval_ms=4000, timeout_ms=5000, without_calls=True)
# For connections between masters.
PEER_KEEPALIVE: Final = Keepalive(interval_ms=1000, timeout_ms=2000, without_calls=True)
# For the client's side of a user's connection, if the client knows only one master. It pings only while a
# call, such as a watch or a log stream, is open. The timeout is long, because there is nothing to fail over
# to, and a busy machine may answer late.
CLIENT_KEEPALIVE: Final = Keepalive(interval_ms=5000, timeout_ms=10_000, without_calls=False)
# For the server's side of an HTTP/2 connection that is not gRPC. A dead peer need not be detected quickly
# there, and curl can take long to answer a ping.
WEB_KEEPALIVE: Final = Keepalive(30_000, 60_000, without_calls=True, allows_pauses=True)
# For the server's side of a user's gRPC connection. It survives a client process that is busy or suspended,
# and a network outage of 20 s. A machine that has died is detected within 40 s.
USER_KEEPALIVE: Final = Keepalive(5000, 35_000, without_calls=True, allows_pauses=True)
# Replaces CLIENT_KEEPALIVE if the client knows several masters. The times are short, so that a call has
# enough time left for a retry at another master.
FAILOVER_KEEPALIVE: Final = Keepalive(interval_ms=2000, timeout_ms=1500, without_calls=False)
