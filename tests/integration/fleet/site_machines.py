"""Machines with a real sshd at several sites, behind the NAT routers of `scripts/site_network`."""

import os
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Self

from scripts.harness.network import CENTRE, run_ip
from scripts.site_network.layout import Lan, PublicMachine, Site, machines_of
from scripts.site_network.network import SiteNetwork, router_of
from tests.integration.fleet.machines import Machine, Machines
from tests.needs import require

# A site with this machine is where the user's computer is.
LAPTOP = "laptop"


class _Cable:
    """Connects a booting machine to its site, in place of the network's own namespace of that name."""

    def __init__(self, network: SiteNetwork, name: str, number: int) -> None:
        self._network = network
        self._name = name
        self._mac = f"02:00:00:00:00:{number:02x}"
        site = network.site_of(name)
        self._is_public = isinstance(site, PublicMachine)
        self._switch = CENTRE if self._is_public else router_of(site.name)
        with network.entered(name):
            self._address = _output("ip -o -4 address show dev eth0").split()[3]
            self._router = _output("ip route show default").split()[2]
        self.unplug()

    def plug(self) -> None:
        port = f"port-{self._name}"
        run_ip(
            [
                f"link add eth0 address {self._mac} type veth peer name {port} "
                f"netns {self._network.namespace(self._switch)}",
                f"address add {self._address} dev eth0",
                "link set eth0 up",
                f"route add default via {self._router}",
            ]
        )
        with self._network.entered(self._switch):
            prefix = self._address.partition("/")[2]
            far_end = f"address add {self._router}/{prefix} dev {port}"
            run_ip([far_end if self._is_public else f"link set {port} master lan", f"link set {port} up"])

    def unplug(self) -> None:
        with self._network.entered(self._switch):
            run_ip([f"link delete port-{self._name}"])


def _output(command: str) -> str:
    with os.popen(command) as pipe:
        return pipe.read()


class SiteMachines(Machines):
    """The machines of `sites`. The calling thread moves onto the machine LAPTOP, which has no sshd.

    ssh reaches a machine at the laptop's site directly, a VM at its public address, and any other machine at a
    port that its router forwards.
    """

    def __init__(self, folder: Path, sites: Sequence[Site]) -> None:
        super().__init__(folder, 0)
        self.network = SiteNetwork(os.getpid(), sites, prefix="orch-fleet")
        self.names = [name for site in sites for name in machines_of(site) if name != LAPTOP]

    def __enter__(self) -> Self:
        require("ip", "nft", "ssh", "sshd", "sudo", "tcsh")
        self._folder.mkdir(0o700, parents=True)
        with ExitStack() as undo:
            undo.callback(self.network.remove)
            self.network.make()
            self._install()
            for number, name in enumerate(self.names, 1):
                machine = Machine(self._folder / name, _Cable(self.network, name, number))
                self._machines[name] = machine
                undo.callback(machine.power_off)
                machine.power_on()
            undo.enter_context(self.network.entered(LAPTOP))
            self._undo = undo.pop_all()
        return self

    def address(self, name: str) -> str:
        return self.network.address(name)

    def _destination(self, name: str) -> tuple[str, int]:
        site = self.network.site_of(name)
        if site is self.network.site_of(LAPTOP):
            return self.address(name), 22
        if not isinstance(site, Lan):
            return self.network.public_address(name), 22
        port = 2200 + self.names.index(name)
        self.network.forward_port(name, "tcp", 22, public_port=port)
        return self.network.public_address(name), port
