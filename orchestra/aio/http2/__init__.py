"""HTTP/2 without sockets: bytes and the time go in, events and bytes come out.

`connection` is either end of a connection, `hpack` compresses header fields, and `grpc` has gRPC's messages,
metadata and statuses. A section of RFC 9113 or RFC 7541 stands beside the rule that it sets. `aio/rpc` moves
the bytes.
"""
