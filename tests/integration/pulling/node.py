"""A node's images, with a registry on loopback as the only mirror of every registry."""

import asyncio
import json
import os
import random
from pathlib import Path

from orchestra_agent.images.layout import list_entries
from orchestra_agent.images.store import NodeImages
from tests.images import layer
from tests.waiting import until

TEXT = random.Random(1).randbytes(300_000).hex()
BASE = layer({"base": TEXT})
HALF = 150_000


def files(image):
    return {path.name: path.read_text() for each in image.layers for path in Path(each).iterdir()}


def secret(host, password):
    return json.dumps({"auths": {host: {"username": "ali", "password": password}}}).encode()


class Node:
    def __init__(self, folder):
        self.folder, self.registries = folder / "node", folder / "registries.yaml"
        self.masters, self.progress = [], []
        self.images = None

    def mirror(self, *urls, **more):
        settings = {"mirrors": {"*": {"endpoint": urls}}, "disable-default-registry-endpoint": True}
        self.registries.write_text(json.dumps(settings | more))

    async def restart(self):
        if self.images:
            await self.close()
        self.images = NodeImages(self.folder, self.registries, lambda: (self.masters, []))
        await self.images.open()
        self.flushing = asyncio.create_task(self.images.flush_in_background())

    async def close(self):
        self.flushing.cancel()
        await asyncio.wait([self.flushing])
        await self.images.close()

    async def ensure(self, name, policy="IfNotPresent", secrets=(), holder="pod"):
        return await self.images.ensure(
            name, policy, secrets, holder, lambda *told: self.progress.append(told)
        )

    def stored(self, *folders):
        return list_entries(*(self.folder / "images" / each for each in folders))

    async def until_half(self):
        """Half of BASE has arrived, and is being unpacked."""
        await until(lambda: any(os.path.exists(each / "fs/base") for each in self.stored("staging")))
        await until(
            lambda: [each.stat().st_size for each in self.stored("partial")], lambda found: found == [HALF]
        )
