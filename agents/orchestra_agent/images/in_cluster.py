"""Connects the node's images with the cluster: reports them, shares them, and follows the masters' tags."""

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError
from orchestra.base.log import get_logger
from orchestra.images.oci import labels
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference
from orchestra.objects.nodes.images import SHARED_MAX, largest_images
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.images.contract import ImageFailure, stands_on_node
from orchestra_agent.images.store import NodeImages
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra_agent.images.blob_server import BlobServer

log = get_logger("agent.images")
_ASKING_S: Final = 20.0


class ClusterImages(NodeImages):
    """The node's images, extended by what they need in a cluster: reports, peers and the masters' tags.

    `changed` is called whenever the result of `report` may have changed.
    """

    def __init__(
        self,
        settings: AgentSettings,
        session: MasterSession,
        identity: NodeIdentity,
        changed: Callable[[], None],
    ) -> None:
        super().__init__(
            settings.data_dir, settings.registries, lambda: (session.masters, identity.tls_files())
        )
        self.eviction = settings.eviction
        self._session = session
        self._identity = identity
        self._server: BlobServer | None = None
        self._is_closed = False
        self.peers = self._find_peers
        self.subscribe(changed)

    async def close(self) -> None:
        """Stops serving layers to other nodes, and ends all pulls."""
        self._is_closed = True
        self._listen("")
        await super().close()

    def report(self, address: str) -> wire.ImageReport:
        """Returns the report of the node's images for the masters.

        It also starts, moves or stops the server that shares the masters' images at the node's `address`, so
        that the report can say where they are.
        """
        listed = sorted(self.listed(), key=lambda each: -each.used_ns)
        report = wire.ImageReport(
            largest=largest_images(
                core.ContainerImage(names=[each.id, *each.names], sizeBytes=each.size_bytes)
                for each in listed
            )
        )
        shared = [each.id for each in listed if not parse_reference(each.id).host][:SHARED_MAX]
        self._listen(address if shared and not self._is_closed else "")
        if self._server is not None:
            report.shared.extend(shared)
            report.address = address
            report.port = self._server.port
            report.secret = self._server.secret
            report.tls = self._identity.tls is not None
        return report

    def follow_tags(self, orders: wire.Orders) -> set[str]:
        """Forgets each tag that the masters have moved, so that new containers ask the masters for it.

        Returns the image names by which pods may refer to the tags in `orders`.
        """
        tags = [order.object.image_tag for order in orders.orders if order.object.HasField("image_tag")]
        if not tags:
            return set()
        present = {(name, each.id.partition("@")[2]) for each in self.listed() for name in each.names}
        for tag in tags:
            # A pull that is under way may be about to move the name to an older image.
            if (tag.name, tag.digest) not in present or self._pulls:
                try:
                    self.forget_tag(tag.name)
                except ImageFailure as error:
                    log.debug("no pod can name a tag of the masters", error=error)
        return {name for tag in tags for name in (tag.name, tag.name.removesuffix(":latest"))}

    async def stands_on_node(self, reference: str) -> bool:
        """Returns whether a name stands for a pushed folder. It may ask the masters, but fetches no layer."""
        try:
            wanted = parse_reference(reference)
            wanted = wanted._replace(tag="") if wanted.digest else wanted
            record = self._find(wanted)
            if wanted.host or (
                record and record.names.get(str(wanted), 0) >= self._forgotten.get(str(wanted), 0)
            ):
                return record is not None and stands_on_node(record.image)
            addresses, tls_files = self._masters()
            self._layout.create()
            async with (
                asyncio.timeout(_ASKING_S),
                self._puller.job(
                    pull=str(wanted),
                    masters=list(addresses),
                    tls_files=list(tls_files),
                    only_masters=True,
                    only_folders=False,
                ) as job,
            ):
                return bool((await job.receive()).get("base") == labels.NODE)
        except (OSError, FormatError, ImageFailure) as error:
            # The pull will fail likewise, and tell the pod.
            log.info("cannot ask the masters about an image", image=reference, error=repr(error))
            return False

    def _listen(self, address: str) -> None:
        if self._server is not None and self._server.address != address:
            self._server.close()
            self._server = None
        if address and self._server is None:
            from orchestra_agent.images.blob_server import BlobServer

            try:
                self._server = BlobServer(self._layout.blobs, address, lambda: self._identity.tls)
            except OSError as error:
                log.warning("cannot serve images to other nodes", address=address, error=error)

    async def _find_peers(self, image_id: str) -> Sequence[str]:
        if self._session.stub is None:
            return ()
        try:
            return (await self._session.stub.FindImage(wire.FindImageRequest(id=image_id))).urls
        except CallError as error:
            raise ImageFailure(error.cause) from error
