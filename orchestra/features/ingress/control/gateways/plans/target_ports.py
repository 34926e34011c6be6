"""Allocates target ports: for each port of a Gateway, the port on the nodes to which its Service forwards.

The proxies listen on these ports, so that several Gateways can each have, say, port 80. They are stored only
as the `targetPort`s of the Services. A new leader reads them from there and passes them to `adopt`.
"""

from collections.abc import Collection
from typing import Final
from zlib import crc32

from orchestra.features.ingress.control.gateways.plans.inputs import Fact, ResourceRef

# The range lies above the NodePorts and Linux's ephemeral ports.
TARGET_PORTS: Final = range(61_000, 65_536)
# A Gateway that got no target port depends on this fact, which changes whenever a port is freed.
FREE_PORT_FACT: Final[Fact] = ("free target port",)


class TargetPorts:
    """The search for a free port starts at a hash of the Gateway and its port.

    So a port that was just freed is unlikely to go to another Gateway.
    """

    def __init__(self, ports: range = TARGET_PORTS) -> None:
        self._ports = ports
        # For each Gateway, the target port of each of its ports.
        self._targets: dict[ResourceRef, dict[int, int]] = {}
        self._taken: set[int] = set()

    def adopt(self, gateway: ResourceRef, port: int, target: int) -> None:
        """Records that a Gateway's `port` has the target port `target`.

        It does nothing if `target` is out of range or taken, or if `port` has a target port already.
        """
        if target in self._ports and target not in self._taken and port not in self._targets.get(gateway, ()):
            self._targets.setdefault(gateway, {})[port] = target
            self._taken.add(target)

    def keep_only(self, gateway: ResourceRef, ports: Collection[int]) -> bool:
        """Frees a Gateway's target ports except for those of `ports`. Returns whether any were freed."""
        before = self._targets.pop(gateway, {})
        if kept := {port: target for port, target in before.items() if port in ports}:
            self._targets[gateway] = kept
        self._taken -= {target for port, target in before.items() if port not in kept}
        return kept != before

    def target(self, gateway: ResourceRef, port: int) -> int | None:
        """Returns the target port for a Gateway's port, allocating it if needed, or None if all are taken."""
        count = len(self._ports)
        if port not in self._targets.get(gateway, ()) and len(self._taken) < count:
            first = crc32(f"{gateway}/{port}".encode())
            tried = (self._ports[(first + step) % count] for step in range(count))
            self.adopt(gateway, port, next(each for each in tried if each not in self._taken))
        return self._targets.get(gateway, {}).get(port)
