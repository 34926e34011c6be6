"""gRPC servers and channels, and the conversion between API errors and gRPC statuses.

All of Orchestra's servers and channels are created here, so that message limits, keep-alive, deadlines and
TLS are the same everywhere. Start reading at `server` or `channel`. `contract` defines the interfaces that
handlers and callers use. They have two implementations, called engines. The default is the subpackage
`native`, Orchestra's own code for gRPC over HTTP/2. The other, `grpcio`, wraps the library of that name.
"""
