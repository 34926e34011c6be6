"""gRPC's wire format on top of HTTP/2, without I/O: headers, messages, metadata, timeouts and statuses.

Start reading at `headers` and `messages`.

Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
"""
