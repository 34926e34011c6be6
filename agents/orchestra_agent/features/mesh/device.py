"""Creates and configures a WireGuard device: the kernel's where it has one, and otherwise wireguard-go's.

Either kind of device keeps working while the agent restarts, and is removed by deleting its link. All methods
block, and raise OSError with a message for users.
"""

import errno
import socket
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra.linux.ip import Ip
from orchestra.linux.rtnetlink import Link, Rtnetlink
from orchestra_agent.features.mesh.wireguard.config import Control, DeviceState, WantedPeer, peer_changes
from orchestra_agent.network import devices
from orchestra_agent.runtime.spawner.linux import syscalls

log = get_logger("agent.mesh")

# The value of rp_filter that accepts a packet if any device has a route back to its source.
_LOOSE_REVERSE_PATH_FILTER = 2
# Generic receive offload (GRO) merges consecutive segments of a TCP stream, so that they pass connection
# tracking, nftables and routing as one packet. This is how long it waits for the next segment. It never holds
# back UDP, acknowledgements, or the last segment of a write (which has the flag PSH), so requests and
# responses are not delayed.
_GRO_FLUSH_TIMEOUT_NANOSECONDS = 500_000


class WireGuardDevice:
    """The device with this name, which listens on the UDP port `port`. Call `ensure` first."""

    def __init__(self, name: str, port: int) -> None:
        self.name = name
        self._port = port
        # Whether the kernel implements the device. It is valid after `ensure`.
        self.is_in_kernel = False

    def ensure(self, private_key: bytes, addresses: Sequence[Ip], mtu: int) -> Link:
        """Creates or repairs the device, and returns it. Nothing is written if it is already as desired."""
        with Rtnetlink() as kernel:
            link = self._find(kernel) or self._create(kernel)
            self.is_in_kernel = link.kind == "wireguard"
            state = self.read()
            if state.port != self._port:
                _check_port_is_free(self._port)
            # Setting a port reopens the socket, and setting a key ends all sessions.
            new_key = private_key if state.private_key != private_key else b""
            new_port = self._port if state.port != self._port else 0
            if new_key or new_port:
                self._control().change((), new_key, new_port)
            if not link.is_up or link.mtu != mtu:
                devices.set_sysctl(f"ipv4/conf/{self.name}/rp_filter", _LOOSE_REVERSE_PATH_FILTER)
                kernel.set_up(link.ifindex, mtu=mtu)
            assigned = kernel.addresses()
            for address in addresses:
                if address not in assigned:
                    kernel.add_address(link.ifindex, address)
            return kernel.link(link.ifindex)

    def read(self) -> DeviceState:
        """Returns the device's configuration and counters."""
        return self._control().read()

    def set_peers(self, wanted: Mapping[bytes, WantedPeer], state: DeviceState) -> bool:
        """Configures exactly these peers, by public key. Returns whether anything had to change.

        `state` is a recent result of `read`.
        """
        changes = peer_changes(state.peers, wanted)
        if changes:
            self._control().change(changes)
        return bool(changes)

    def _find(self, kernel: Rtnetlink) -> Link | None:
        with devices.ignore_missing_device():
            return kernel.link(self.name)
        return None

    def _create(self, kernel: Rtnetlink) -> Link:
        try:
            kernel.add_wireguard(self.name)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            from orchestra_agent.features.mesh import userspace_device

            userspace_device.create(self.name)
        try:
            _set_gro_flush_timeout(self.name)
        except OSError as error:
            log.info("cannot tune the receive offload: throughput is lower", device=self.name, why=error)
        return kernel.link(self.name)

    def _control(self) -> Control:
        return control_of(self.name, is_in_kernel=self.is_in_kernel)


def control_of(name: str, *, is_in_kernel: bool) -> Control:
    """Returns the interface to the WireGuard device with this name."""
    # A node loads only the implementation that it uses.
    if is_in_kernel:
        from orchestra_agent.features.mesh.wireguard.kernel import KernelControl

        return KernelControl(name)
    from orchestra_agent.features.mesh.wireguard.userspace import UserspaceControl

    return UserspaceControl(name)


def _check_port_is_free(port: int) -> None:
    """Raises OSError if another program has the port. wireguard-go would not report that while it starts."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        try:
            probe.bind(("", port))
        except OSError as error:
            raise OSError(f"WireGuard cannot listen on UDP port {port}: {error.strerror}") from None


def _set_gro_flush_timeout(name: str) -> None:
    setting = Path("/sys/class/net", name, "gro_flush_timeout")
    value = str(_GRO_FLUSH_TIMEOUT_NANOSECONDS)
    if setting.exists():
        setting.write_text(value)
        return

    # /sys lists the devices of the network namespace that has mounted it, and the agent was started in
    # another one, as by nsenter. A temporary thread mounts its own sysfs, which disappears with the thread.
    def write_to_own_sysfs() -> None:
        syscalls.unshare(syscalls.CLONE_NEWNS)
        syscalls.mount("", "/", flags=syscalls.MS_REC | syscalls.MS_PRIVATE)
        syscalls.mount("sysfs", "/sys", "sysfs")
        setting.write_text(value)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(write_to_own_sysfs).result()
