"""Orchestra's own gRPC client and server on asyncio, which are used by default instead of grpcio.

They implement the interfaces in `orchestra.aio.rpc.contract`, and connect the protocol code in
`orchestra.aio.http2` to sockets. Start reading at `channel.py` for the client, and at `server.py` for the
server. The server also answers HTTP/2 requests that are not gRPC, and passes HTTP/1.1 connections to aiohttp.
"""
