"""gRPC servers and channels, and the conversion between API errors and gRPC statuses.

All of Orchestra's servers and channels are created here, so that message limits, keep-alive, deadlines and
TLS are the same everywhere. Start reading at `server` or `channel`. `contract` defines the interfaces that
handlers and callers use. Two "engines" implement them: the default `http2`, which is our own, and `grpcio`.
"""
