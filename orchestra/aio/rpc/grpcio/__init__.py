"""Implements the interfaces of `rpc.contract` with the library grpcio, instead of our own HTTP/2 code.

The environment variable ORCHESTRA_RPC_ENGINE=grpcio selects it. No other package imports grpc at run time.
"""
