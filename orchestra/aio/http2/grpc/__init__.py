"""gRPC over HTTP/2: calls, messages, metadata and statuses as fields and bytes.

Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
"""
