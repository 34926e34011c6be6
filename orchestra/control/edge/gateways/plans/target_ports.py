"""Gives each front of a Gateway a port of its own on the nodes."""

from collections.abc import Collection
from typing import Final
from zlib import crc32

from orchestra.control.edge.gateways.plans.inputs import Fact, Ref

# Above the ports of pods, node ports and Linux' ephemeral ports.
TARGET_PORTS: Final = range(61_000, 65_536)
# A plan that has got no port depends on this.
FREE_PORT: Final[Fact] = ("free target port",)


class TargetPorts:
    """A front keeps its port. The first choice follows from its name, so a freed port is rarely reused."""

    def __init__(self, ports: range = TARGET_PORTS) -> None:
        self._ports = ports
        self._of: dict[Ref, dict[int, int]] = {}
        self._taken: set[int] = set()

    def adopt(self, gateway: Ref, port: int, target: int) -> None:
        """Keeps an earlier choice, unless it is not one that this class could have made."""
        if target in self._ports and target not in self._taken and port not in self._of.get(gateway, ()):
            self._of.setdefault(gateway, {})[port] = target
            self._taken.add(target)

    def keep_only(self, gateway: Ref, ports: Collection[int]) -> bool:
        """Frees the targets of a Gateway's other ports, and returns whether there were any."""
        before = self._of.pop(gateway, {})
        if kept := {port: target for port, target in before.items() if port in ports}:
            self._of[gateway] = kept
        self._taken -= {target for port, target in before.items() if port not in kept}
        return kept != before

    def target(self, gateway: Ref, port: int) -> int | None:
        """The target of a Gateway's port, None if all are taken."""
        count = len(self._ports)
        if port not in self._of.get(gateway, ()) and len(self._taken) < count:
            first = crc32(f"{gateway}/{port}".encode())
            tried = (self._ports[(first + step) % count] for step in range(count))
            self.adopt(gateway, port, next(each for each in tried if each not in self._taken))
        return self._of.get(gateway, {}).get(port)
