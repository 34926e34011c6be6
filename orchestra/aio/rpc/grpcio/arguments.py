"""Translates our limits and keep-alive settings into the channel arguments of grpcio's C core."""

from orchestra.aio.rpc.limits import (
    CONNECT_MS_MAX,
    DNS_RESOLUTION_MS_MIN,
    METADATA_BYTES_MAX,
    RECONNECT_MS_MAX,
    RECONNECT_MS_MIN,
    RESPONSE_BYTES_MAX,
    STREAMS_PER_CONNECTION_MAX,
    Keepalive,
)

Arguments = list[tuple[str, int | str]]


def channel_arguments(keepalive: Keepalive, request_bytes_max: int) -> Arguments:
    """Returns the options for a client's channel."""
    return [
        ("grpc.max_send_message_length", request_bytes_max),
        ("grpc.max_receive_message_length", RESPONSE_BYTES_MAX),
        ("grpc.max_metadata_size", METADATA_BYTES_MAX),
        ("grpc.absolute_max_metadata_size", METADATA_BYTES_MAX * 2),
        *_keepalive_arguments(keepalive),
        ("grpc.initial_reconnect_backoff_ms", RECONNECT_MS_MIN),
        ("grpc.max_reconnect_backoff_ms", RECONNECT_MS_MAX),
        # Despite its name, this is the timeout of one attempt to connect.
        ("grpc.min_reconnect_backoff_ms", CONNECT_MS_MAX),
        # After a lost connection the host name is resolved again, but at most once in this time.
        ("grpc.dns_min_time_between_resolutions_ms", DNS_RESOLUTION_MS_MIN),
        # Channels do not share connections: a new channel must not wait for another one's back-off.
        ("grpc.use_local_subchannel_pool", 1),
        # The machines of a cluster are reached directly, even if http_proxy is set.
        ("grpc.enable_http_proxy", 0),
        # gRPC retries only calls that the server certainly has not seen (transparent retry). A service config
        # from DNS must not change that.
        ("grpc.service_config_disable_resolution", 1),
        ("grpc.primary_user_agent", "orchestra"),
    ]


def server_arguments(keepalive: Keepalive, request_bytes_max: int, response_bytes_max: int) -> Arguments:
    """Returns the options for a server. A `response_bytes_max` of -1 means no limit."""
    return [
        ("grpc.max_receive_message_length", request_bytes_max),
        ("grpc.max_send_message_length", response_bytes_max),
        ("grpc.max_metadata_size", METADATA_BYTES_MAX),
        ("grpc.absolute_max_metadata_size", METADATA_BYTES_MAX * 2),
        ("grpc.max_concurrent_streams", STREAMS_PER_CONNECTION_MAX),
        *_keepalive_arguments(keepalive),
        # gRPC disconnects a client whose pings are repeatedly closer together than this. Clients may use the
        # same keep-alive interval as the server, so half of it leaves a margin for pings that arrive early.
        ("grpc.http2.min_ping_interval_without_data_ms", keepalive.interval_ms // 2),
        ("grpc.http2.max_ping_strikes", 10),
        # Two servers must not share a port by accident.
        ("grpc.so_reuseport", 0),
    ]


def _keepalive_arguments(keepalive: Keepalive) -> Arguments:
    return [
        ("grpc.keepalive_time_ms", keepalive.interval_ms),
        ("grpc.keepalive_timeout_ms", keepalive.timeout_ms),
        # gRPC applies this timeout to keep-alive pings too, so it gets the same value.
        ("grpc.http2.ping_timeout_ms", keepalive.timeout_ms),
        ("grpc.keepalive_permit_without_calls", int(keepalive.without_calls)),
        # 0 means no limit on the number of pings that are sent without data in between.
        ("grpc.http2.max_pings_without_data", 0),
    ]
