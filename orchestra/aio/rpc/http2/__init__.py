"""Orchestra's own engine: moves bytes between sockets and `orchestra.aio.http2`, on asyncio."""
