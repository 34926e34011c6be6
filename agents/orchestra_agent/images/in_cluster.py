"""Adds the features that need the masters to the node's image store.

It reports the node's images, shares the layers of the built-in registry's images with other nodes (peers),
and notices when a tag there moves to a new image.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.images.oci import labels
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.references import parse_reference
from orchestra.objects.nodes.images import SHARED_IMAGES_MAX, largest_images
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.images.contract import ImageFailure, is_pushed_folder
from orchestra_agent.images.store import NodeImages
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    import ssl

    from orchestra_agent.images.blob_server import BlobServer

log = get_logger("agent.images")
_RESOLVE_TIMEOUT_S: Final = 20.0


class ClusterImages(NodeImages):
    """`changed` is called whenever the result of `report` may have changed."""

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
        # The base class fails a pull rather than fill the disk up to these thresholds.
        self.eviction = settings.eviction
        self._session = session
        self._identity = identity
        self._server: BlobServer | None = None
        # Gets the server's certificate in advance, because a peer waits only briefly for its first answer.
        self._certificate_request: asyncio.Task[object] | None = None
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

        It also starts, restarts or stops the `BlobServer` on the node's IP `address`, because the report
        contains that server's port. The server runs only while the node has images of the cluster registry.
        """
        listed = sorted(self.list_images(), key=lambda each: -each.used_ns)
        # `largest` becomes Node.status.images. `shared` lists the images that peers may download: the most
        # recently used ones from the cluster registry.
        report = wire.ImageReport(
            largest=largest_images(
                core.ContainerImage(names=[each.id, *each.names], sizeBytes=each.size_bytes)
                for each in listed
            )
        )
        shared = [each.id for each in listed if not parse_reference(each.id).host][:SHARED_IMAGES_MAX]
        self._listen(address if shared and not self._is_closed else "")
        if self._server is not None:
            report.shared.extend(shared)
            report.address = address
            report.port = self._server.port
            # A random path segment that peers must include in their URLs.
            report.secret = self._server.secret
            # Whether peers must connect with TLS. The node has no certificate in a cluster without TLS.
            report.tls = self._identity.tls is not None
        return report

    def apply_tag_updates(self, orders: wire.Orders) -> set[str]:
        """Marks moved tags as outdated, so that new containers get the current digest from the masters.

        Returns the image names by which pods may refer to these tags.
        """
        tags = [order.object.image_tag for order in orders.orders if order.object.HasField("image_tag")]
        if not tags:
            return set()
        present = {(name, each.id.partition("@")[2]) for each in self.list_images() for name in each.names}
        for tag in tags:
            # While any pull runs, mark the tag even if the local image is current. That pull may have looked
            # up the tag before it moved, and would then finish by pointing the tag at the older image.
            if (tag.name, tag.digest) not in present or self._pulls:
                try:
                    self.mark_tag_outdated(tag.name)
                except ImageFailure as error:
                    log.debug("ignoring an invalid image tag from the masters", error=error)
        return {name for tag in tags for name in (tag.name, tag.name.removesuffix(":latest"))}

    async def is_pushed_folder(self, reference: str) -> bool:
        """Returns whether an image name refers to a pushed folder. May ask the masters, but pulls nothing."""
        try:
            wanted = parse_reference(reference)
            wanted = wanted._replace(tag="") if wanted.digest else wanted
            record = self._local.find(wanted)
            if wanted.host or (record is not None and not self._local.is_outdated(record, wanted)):
                return record is not None and is_pushed_folder(record.image)
            addresses, tls_files = self._masters()
            self._layout.create()
            async with (
                asyncio.timeout(_RESOLVE_TIMEOUT_S),
                self._puller.job(
                    pull=str(wanted),
                    masters=list(addresses),
                    tls_files=list(tls_files),
                    only_masters=True,
                    # Resolve the name whether or not the image is a pushed folder.
                    only_folders=False,
                ) as job,
            ):
                # The puller's first reply describes the image. Returning cancels the download.
                return bool((await job.receive()).get("base") == labels.NODE)
        except (OSError, FormatError, ImageFailure) as error:
            # The pull will fail in the same way, and that error appears in the pod's status.
            log.info("cannot ask the masters about an image", image=reference, error=repr(error))
            return False

    def _listen(self, address: str) -> None:
        """Makes the blob server listen on an IP address, or stops it if `address` is empty."""
        if self._server is not None and self._server.address != address:
            self._server.close()
            self._server = None
            if self._certificate_request is not None:
                self._certificate_request.cancel()
        if address and self._server is None:
            from orchestra_agent.images.blob_server import BlobServer
            from orchestra_agent.masters.identity.serving_certificate import ServingCertificate

            certificate = ServingCertificate(
                self._identity, self._session, lambda: address, is_for_peers=True
            )

            async def tls_context() -> "ssl.SSLContext | None":
                context = await certificate.tls_context()
                if context is None and self._identity.tls is not None:
                    raise ConnectionRefusedError("no master has issued the node's serving certificate yet")
                return context

            try:
                self._server = BlobServer(self._layout.blobs, address, tls_context)
            except OSError as error:
                log.warning("cannot serve images to other nodes", address=address, error=error)
                return
            if self._session.stub is not None:
                self._certificate_request = spawn(certificate.tls_context(), "serving certificate")

    async def _find_peers(self, image_id: str) -> Sequence[str]:
        """Asks the master for the base URLs of other nodes that serve the layers of an image."""
        # No master is connected.
        if self._session.stub is None:
            return ()
        try:
            return (await self._session.stub.FindImage(wire.FindImageRequest(id=image_id))).urls
        except CallError as error:
            raise ImageFailure(error.cause) from error
