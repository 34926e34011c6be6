"""Finds and pulls the images of a Compose project on the cluster's nodes.

As in Docker, images are pulled before any container is replaced, so that a wrong tag leaves the running
version alone. A node also knows an image's VOLUMEs without asking a registry, so `up` works offline.

A workload names its image by digest, and keeps it when the tag moves. So `compose pull` records the new
digests in a ConfigMap of the project. The next `up` puts them into the workloads, and deletes that ConfigMap
along with all other objects that the files do not define.
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from orchestra.base.errors import BadRequest, Forbidden, NotFound, OrchestraError, Unavailable
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.control.home.nodes import away_nodes
from orchestra.features.compose.commands.data import records
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.containers import ServiceContainer, list_containers
from orchestra.features.compose.conversion.labels import label_value
from orchestra.features.compose.conversion.target import Target
from orchestra.images.oci.references import parse_reference
from orchestra.objects.kinds import SECRET, SERVICE_ACCOUNT
from orchestra.objects.pods.images import docker_configs_of, format_pull_progress
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core, meta
from orchestra.pb import images_v1_pb2 as pb

# The names of the two records begin like this.
_PULLED: Final = "pulled-images"
_COPIED: Final = "copied-images"
# The most nodes on which one image is looked for or pulled. Other nodes pull it when a pod needs it.
_NODES_MAX: Final = 16
_PROGRESS_INTERVAL_SECONDS: Final = 1.0
# For a user without rights on nodes, the master chooses the node.
_ANY_NODE: Final = ""


class PullFailure(OrchestraError):
    """A node has tried to pull an image, and could not."""


class NodeImages:
    """The images on the nodes, as one project uses them. Methods raise ApiError, such as Forbidden."""

    def __init__(self, deployed: DeployedProject, target: Target, progress: ProgressPrinter) -> None:
        self._deployed = deployed
        self._progress = progress
        ready = [node for node in target.nodes if is_ready(node)]
        self._away = away_nodes(target.nodes)
        # The nodes in the order in which a new pod is likely to get them.
        self.nodes = sorted(
            ready,
            key=lambda node: (
                node.metadata.name in self._away,
                node.spec.unschedulable or bool(node.spec.taints),
                node.metadata.name not in target.local_nodes,
            ),
        )
        self._existing = target.existing or ()
        pods = [obj for obj in self._existing if isinstance(obj, core.Pod) and self._is_own(obj.metadata)]
        self._containers = [each for each in list_containers(pods) if not each.is_one_off]
        self._listings: dict[str, asyncio.Future[Sequence[pb.Image]]] = {}
        self._next_progress_at = 0.0

    def _is_own(self, metadata: meta.ObjectMeta) -> bool:
        return metadata.labels.get(PROJECT_LABEL) == label_value(self._deployed.name)

    def containers(self, service: str) -> list[ServiceContainer]:
        """Returns the containers that a service had when the command began."""
        return [each for each in self._containers if each.service == service]

    def _nodes_with(self, service: str, image: str) -> list[str]:
        """Returns the ready nodes that run the service, and then those whose status lists the image."""
        names = set(parse_reference(image).names_on_nodes())
        used = {each.pod.spec.nodeName for each in self.containers(service)}
        running = [node for node in self.nodes if node.metadata.name in used]
        listing = [node for node in self.nodes if any(names & set(each.names) for each in node.status.images)]
        return list(dict.fromkeys(node.metadata.name for node in (*running, *listing)))[:_NODES_MAX]

    async def find(self, service: str, image: str) -> pb.Image | None:
        """Returns the image if a node has it."""
        if self.nodes:
            with suppress(Forbidden):
                return await self._find_on_nodes(service, image)
        try:
            return await self._pull_on(_ANY_NODE, image, await self._pull_secrets(), policy="Never")
        except PullFailure:
            return None

    async def _find_on_nodes(self, service: str, image: str) -> pb.Image | None:
        # As on the node, the masters' image of a name takes precedence over that of Docker Hub.
        names = parse_reference(image).names_on_nodes()
        # A node's status lists only its largest images, and only after a delay.
        for node in (*self._nodes_with(service, image), *(each.metadata.name for each in self.nodes[:1])):
            if node not in self._listings:
                self._listings[node] = asyncio.ensure_future(self._deployed.client.node_images(node))
            try:
                listed = await self._listings[node]
            except Unavailable:
                continue
            matches = [each for name in names for each in listed if name in (each.id, *each.names)]
            if matches:
                return matches[0]
        return None

    async def pull(self, service: str, image: str) -> pb.Image:
        """Pulls an image on the nodes that use it, or else on one node. Raises: PullFailure, ApiError."""
        secrets = await self._pull_secrets()
        if self.nodes:
            with suppress(Forbidden):
                return await self._pull_on_nodes(service, image, secrets)
        return await self._pull_on(_ANY_NODE, image, secrets)

    async def _pull_on_nodes(self, service: str, image: str, secrets: Sequence[bytes]) -> pb.Image:
        # An away node gets the registry logins only if the service's pod has brought them there.
        used = {each.pod.spec.nodeName for each in self.containers(service)}
        untrusted = self._away.keys() - used
        # A drained node gets no pod, and may be switched off at any moment.
        drained = {node.metadata.name for node in self.nodes if node.spec.unschedulable} - used
        if users := [node for node in self._nodes_with(service, image) if node not in untrusted | drained]:
            return (await asyncio.gather(*(self._pull_on(node, image, secrets) for node in users)))[0]
        # The image may exist for only one of the cluster's architectures.
        by_architecture: dict[str, str] = {}
        for node in self.nodes:
            by_architecture.setdefault(node.status.nodeInfo.architecture, node.metadata.name)
        failures = []
        for name in by_architecture.values():
            try:
                return await self._pull_on(name, image, () if name in untrusted else secrets)
            except PullFailure as failure:
                failures.append(str(failure))
        raise PullFailure("; ".join(failures))

    async def _pull_on(
        self, node: str, image: str, secrets: Sequence[bytes], policy: str = "Always"
    ) -> pb.Image:
        title = f"Image {image.partition('@')[0]}  Pulling" + (f" on {node}" if node else "")
        first_at = time.monotonic() + _PROGRESS_INTERVAL_SECONDS

        def show(arrived: int, total: int) -> None:
            if time.monotonic() >= max(first_at, self._next_progress_at):
                self._next_progress_at = time.monotonic() + _PROGRESS_INTERVAL_SECONDS
                self._progress.show(title + format_pull_progress(arrived, total))

        try:
            return await self._deployed.client.pull_image(
                node, image, secrets=secrets, namespace=self._deployed.namespace, policy=policy, progress=show
            )
        except BadRequest as error:
            raise PullFailure(f"node {node}: {error.message}" if node else error.message) from None

    async def _pull_secrets(self) -> list[bytes]:
        """Returns the registry logins that the project's pods get from their ServiceAccount."""
        client = self._deployed.client
        namespace = self._deployed.namespace
        configs = []
        try:
            account = await client.get(SERVICE_ACCOUNT, namespace, "default")
            for each in account.imagePullSecrets:
                configs += docker_configs_of(await client.get(SECRET, namespace, each.name))
        except (NotFound, Forbidden):
            # A new project has no namespace yet. If a login was needed, the pull's error says so.
            pass
        return configs

    def recorded_digests(self) -> dict[str, str]:
        """Returns the digests that `compose pull` has recorded, by the image's name in the file."""
        return records.read(self._deployed, self._existing, _PULLED)

    async def record_digests(self, digests: Mapping[str, str]) -> None:
        """Records digests for the next `up`. A project that is not deployed needs none. Raises: ApiError."""
        if digests and any(self._is_own(obj.metadata) for obj in self._existing):
            await records.write(
                self._deployed, _PULLED, {**self.recorded_digests(), **digests}, is_permanent=False
            )

    def copies(self) -> dict[str, str]:
        """Returns the references of the images that were copied from Docker, by their names in the file."""
        return records.read(self._deployed, self._existing, _COPIED)

    async def record_copies(self, references: Mapping[str, str]) -> None:
        """Replaces the result of `copies`. Unlike the digests, it outlasts `up` and `down`."""
        if references != self.copies():
            await records.write(self._deployed, _COPIED, references, is_permanent=True)


def digest_of(image_id: str) -> str:
    """Returns the digest in REPOSITORY@DIGEST, or "" if the text has none."""
    return image_id.partition("@")[2]
