"""A cluster of three masters on which tests install operators, with the registry of their images."""

import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra_agent.network.kernel import netns
from tests.images import Registry, layer, registry
from tests.integration.clusters import cluster_of
from tests.integration.kubernetes.kubectl import Kubectl
from tests.waiting import DEADLINE_SECONDS, until


class Site:
    """The cluster and its registry. `admin` is an administrator's shell, which calls a master that runs."""

    def __init__(self, cluster: LocalCluster, owner: Client, images: Registry, folder: Path) -> None:
        self._cluster, self._owner, self._folder = cluster, owner, folder
        self.images = images

    async def call_at(self, master: str) -> None:
        """Gives `admin` a shell that calls this master."""
        user = f"admin-{len(list(self._folder.glob('admin-*')))}"
        address = self._cluster.servers[master]
        self.admin = await Kubectl.of_new_user(self._owner, address, self._folder / user, user)

    def push_program(self, name: str, program: Path) -> None:
        """Pushes an image that has nothing but one static program, as distroless ones do."""
        config = {"Entrypoint": ["/program"], "User": "65532:65532"}
        self.images.push(name, [layer({"/program": program})], config)

    async def apply(self, api_version: str, kind: str, name: str, spec: dict) -> str:
        """Applies an object in the namespace `default`, and returns what kubectl says on its standard error."""
        manifest = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        return (await self.admin.run("apply -f -", json.dumps(manifest))).err

    async def field(self, what: str, path: str) -> str:
        """Returns a field of the objects that `kubectl get` finds, or "" if it finds none."""
        return await self.admin.good(f"get {what} --ignore-not-found -o jsonpath='{{{path}}}'")

    async def until_field(self, what: str, path: str, wanted: str) -> None:
        await until(lambda: self.field(what, path), wanted.__eq__, what=f"{path} of {what} to be {wanted!r}")

    async def rolled_out(self, namespace: str) -> None:
        await self.admin.good(f"-n {namespace} rollout status deployment --timeout={DEADLINE_SECONDS}s")

    @contextlib.asynccontextmanager
    async def without_the_leader(self) -> AsyncIterator[None]:
        """Kills the leading master, and starts it again after the block."""
        old = await self._cluster.leader()
        self._cluster.kill(old)
        await self.call_at((await self._cluster.leader(but=old.name)).name)
        yield
        await self._cluster.restart(old)


@contextlib.asynccontextmanager
async def site_in(folder: Path) -> AsyncIterator[Site]:
    """Runs the cluster and its registry. The administrator calls a master that does not lead."""
    with netns.entered(None), registry(folder) as images:
        flags = [f"--registries={images.mirrors}"]
        async with cluster_of(2, masters=3, keep=False, agent_flags=flags) as (cluster, owner):
            site, leader = Site(cluster, owner, images, folder), await cluster.leader()
            await site.call_at(next(name for name in cluster.masters if name != leader.name))
            yield site
