"""Tracks which nodes can serve which images, so that nodes can pull from each other.

This covers the images of the built-in registry. The table lives only in the leader's memory. An agent's
`ImageReport` lists the images that its node serves, as REPOSITORY@DIGEST. A node that wants to pull an image
queries the table with the gRPC call FindImage.
"""

import ipaddress
import random
import re
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.objects.nodes.images import IMAGE_NAME_CHARS_MAX, SHARED_IMAGES_MAX
from orchestra.pb import agent_v1_pb2 as agent

_PEERS_PER_ANSWER_MAX: Final = 3
# The format of `report.secret`, a random token with which the URL paths of a node's image server begin.
_SECRET: Final = re.compile(r"[0-9a-f]{32}")


class ImagePeers:
    """The nodes that offer each image, with the URLs at which they serve it.

    It keeps at most SHARED_IMAGES_MAX images for each node.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        # By node: the images that it serves.
        self._shared: dict[str, set[str]] = {}
        # By node: the port at which it serves them.
        self.ports: dict[str, int] = {}
        # By image, then by node: the URL.
        self._urls: dict[str, dict[str, str]] = {}

    def record_report(self, node: str, report: agent.ImageReport) -> None:
        """Records the images that a node serves, in place of those that it reported before."""
        self.forget(node)
        if url := _url(report):
            self.ports[node] = report.port
            self._shared[node] = {
                each for each in report.shared[:SHARED_IMAGES_MAX] if len(each) <= IMAGE_NAME_CHARS_MAX
            }
            for image in self._shared[node]:
                self._urls.setdefault(image, {})[node] = url

    def forget(self, node: str) -> None:
        """Removes a node from the table, so that no other node is sent to it."""
        self.ports.pop(node, None)
        for image in self._shared.pop(node, ()):
            del self._urls[image][node]
            if not self._urls[image]:
                del self._urls[image]

    def find(self, image: str) -> list[str]:
        """Returns the URLs of a few nodes that serve an image, chosen at random to share the load."""
        urls = list(self._urls.get(image, {}).values())
        return self._rng.sample(urls, min(len(urls), _PEERS_PER_ANSWER_MAX))


def _url(report: agent.ImageReport) -> str:
    """Returns the URL at which a node serves images, or "" if its report is invalid.

    Each part is checked, so that a node cannot make other nodes request an arbitrary path such as `/admin`.
    """
    # "%" would begin the zone of an IPv6 address, for which `ip_address` accepts almost any text.
    if not _SECRET.fullmatch(report.secret) or not 0 < report.port < 1 << 16 or "%" in report.address:
        return ""
    try:
        address = ipaddress.ip_address(report.address)
    except ValueError:
        return ""
    return f"{'https' if report.tls else 'http'}://{host_port(str(address), report.port)}/{report.secret}"
