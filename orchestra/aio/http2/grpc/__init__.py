"""gRPC's wire format on top of HTTP/2, without I/O: headers, messages, metadata, timeouts and statuses.

`orchestra.aio.rpc` builds its clients and servers from these parts. Start reading at `headers` and
`messages`.

Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
"""
