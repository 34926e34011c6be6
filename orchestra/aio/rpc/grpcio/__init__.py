"""Implements gRPC servers and channels with the library grpcio, instead of our own HTTP/2 code.

The environment variable ORCHESTRA_RPC_ENGINE=grpcio selects this implementation. `SyncClient` always uses
`threaded_channel`, which wraps the library's synchronous API. No other package imports grpc at run time.
"""
