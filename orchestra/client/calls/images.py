"""The methods of `Client` that list, pull and remove the container images on a node.

A master relays each call to the node's agent.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.base.errors import Unavailable
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import images_v1_pb2 as pb

# A slow disk takes long to delete many files.
_REMOVE_SECONDS: Final = 600.0


def _images(endpoint: Endpoint) -> Any:
    return stub(endpoint.channel, pb.DESCRIPTOR.services_by_name["Images"], endpoint.metadata)


class ImageCalls:
    """The methods of Client that manage the images of a node.

    Each call raises Unavailable while the node's agent is not connected, and BadRequest if the agent refuses.
    """

    _connection: Connection

    async def node_images(self, node: str, *, timeout: float | None = None) -> Sequence[pb.Image]:
        """Returns all images on a node."""
        answer: pb.ImageList = await self._connection.unary(
            lambda endpoint: _images(endpoint).List, pb.ListRequest(node=node), write=False, timeout=timeout
        )
        return list(answer.images)

    async def remove_image(self, node: str, image: str, *, timeout: float | None = None) -> None:
        """Removes a name (tag) of an image. An image with no name left is deleted, unless a pod uses it."""
        await self._connection.unary(
            lambda endpoint: _images(endpoint).Remove,
            pb.RemoveRequest(node=node, image=image),
            write=True,
            timeout=timeout or _REMOVE_SECONDS,
        )

    async def prune_images(self, node: str, *, timeout: float | None = None) -> Sequence[pb.Image]:
        """Removes the images that no pod uses, and returns them."""
        answer: pb.ImageList = await self._connection.unary(
            lambda endpoint: _images(endpoint).Prune,
            pb.PruneRequest(node=node),
            write=True,
            timeout=timeout or _REMOVE_SECONDS,
        )
        return list(answer.images)

    async def pull_image(
        self,
        node: str,
        image: str,
        *,
        secrets: Sequence[bytes] = (),
        namespace: str = "",
        policy: str = "Always",
        progress: Callable[[int, int], None] = lambda arrived, total: None,
        timeout: float | None = None,
    ) -> pb.Image:
        """Makes a node pull an image, and returns the image. By default the call has no deadline.

        `secrets` are the .dockerconfigjson values of pull secrets. `progress` is called with the bytes that
        have arrived and the total, which is 0 at first. `policy` is a container's `imagePullPolicy`.

        If `node` is "", the master chooses one, which takes the right to create StatefulSets in `namespace`.
        """
        request = pb.PullRequest(node=node, image=image, secrets=secrets, namespace=namespace, policy=policy)
        attempts = self._connection.attempts(timeout)
        while True:
            endpoint = await self._connection.endpoint(attempts)
            call = _images(endpoint).Pull(request, timeout=attempts.seconds_left())
            endpoint.call_began()
            try:
                while True:
                    answer = await call.read()
                    # At the end of the stream, `read` returns the marker EOF instead of a message.
                    if not isinstance(answer, pb.PullProgress):
                        break
                    progress(answer.arrived_bytes, answer.total_bytes)
                    if answer.HasField("image"):
                        return answer.image
                raise Unavailable("the master has ended the pull: try again")
            except CallError as error:
                failed = self._connection.api_error(error)
                # A retry is safe only if the request was not sent, or certainly had no effect.
                if error.sent and not failed.not_done:
                    raise failed from None
                # If a master could be reached, the retries go on for longer, since the cluster may be
                # electing a leader.
                self._connection.fail_over(endpoint)
                if not await attempts.wait_for_retry(answered=error.sent):
                    raise failed from None
            finally:
                call.cancel()
                endpoint.call_ended()
