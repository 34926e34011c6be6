"""A registry on loopback that stalls, breaks off and redirects when a test says so."""

import asyncio
import contextlib
import gzip
import json

from aiohttp import web

from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from tests.images import ARCHITECTURE


def gzipped(data):
    return gzip.compress(data, 1, mtime=0)


def refusal(status, message, **headers):
    return web.json_response({"errors": [{"code": "X", "message": message}]}, status=status, headers=headers)


class FaultyRegistry:
    """stall_at: a blob stops at this offset until `go_on` is set. break_after: bytes of a blob in one answer.

    guard: a coroutine function that may answer a request first.
    """

    def __init__(self):
        self.address = ""
        self.contents, self.requests = {}, []
        self.stall_at = self.break_after = self.guard = None
        self.knows_ranges = True
        self.go_on, self.hung_up = asyncio.Event(), asyncio.Event()

    def add(self, media_type, data):
        self.contents[digest_of(data)] = data
        return {"mediaType": media_type, "digest": digest_of(data), "size": len(data)}

    def push(self, name, layers, config=None, compress=gzipped):
        """name: REPOSITORY:TAG. Returns the manifest's descriptor."""
        rootfs = {"type": "layers", "diff_ids": list(map(digest_of, layers))}
        described = {"os": "linux", "architecture": ARCHITECTURE, "config": config, "rootfs": rootfs}
        return self.tag(
            name,
            media_types.DOCKER_MANIFEST,
            config=self.add(media_types.DOCKER_CONFIG, json.dumps(described).encode()),
            layers=[self.add(media_types.DOCKER_LAYER_GZIP, compress(each)) for each in layers],
        )

    def tag(self, name, media_type, **fields):
        self.contents[name] = json.dumps({"schemaVersion": 2, "mediaType": media_type, **fields}).encode()
        return self.add(media_type, self.contents[name])

    def offsets(self, layer):
        """Where each request for this archive has begun."""
        digest = digest_of(gzipped(layer))
        return [each.http_range.start or 0 for each in self.requests if each.path.endswith(digest)]

    async def handle(self, request):
        self.requests.append(request)
        if self.guard and (answer := await self.guard(request)) is not None:
            return answer
        path = request.path.removeprefix("/v2/")
        data = self.contents.get(path.replace("/manifests/", ":")) or self.contents.get(path.split("/")[-1])
        if data is None:
            return refusal(404, "manifest unknown")
        if "/manifests/" in path:
            headers = {
                "Docker-Content-Digest": digest_of(data),
                "Content-Type": json.loads(data)["mediaType"],
            }
            return web.Response(body=data, headers=headers)
        at = (self.knows_ranges and request.http_range.start) or 0
        answer = web.StreamResponse(
            status=206 if at else 200, headers={"Content-Length": str(len(data) - at)}
        )
        try:
            await answer.prepare(request)
            if self.stall_at is not None and at <= self.stall_at < len(data):
                await answer.write(data[at : (at := self.stall_at)])
                await self.go_on.wait()
            await answer.write(data[at:][: self.break_after])
        except asyncio.CancelledError:
            self.hung_up.set()
            raise
        except ConnectionError:
            self.hung_up.set()
        if self.break_after is not None and at + self.break_after < len(data):
            answer.force_close()
        return answer

    @contextlib.asynccontextmanager
    async def serving(self, listener=None, tls=None):
        """A second time, at the same address."""
        runner = web.ServerRunner(web.Server(self.handle, handler_cancellation=True), shutdown_timeout=0.01)
        await runner.setup()
        try:
            port = int(self.address.partition(":")[2] or 0)
            site = (
                web.SockSite(runner, listener)
                if listener
                else web.TCPSite(runner, "127.0.0.1", port, ssl_context=tls)
            )
            await site.start()
            self.address = f"127.0.0.1:{runner.addresses[0][1]}"
            yield self
        finally:
            await runner.cleanup()
