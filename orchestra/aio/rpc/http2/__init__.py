"""Orchestra's own gRPC client and server on asyncio, which are used by default instead of grpcio.

They implement the interfaces of `rpc.contract`, and connect the protocol code in `orchestra.aio.http2` to
sockets. Start reading at `channel` for the client, and at `server` for the server. Each side has a class for
a connection and a class for a call. The server also answers plain HTTP/2 requests, and passes HTTP/1.1 to
aiohttp.
"""
