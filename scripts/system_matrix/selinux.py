"""The row `selinux`: Debian under User-Mode Linux, whose SELinux policy is enforced."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.harness.own_network import machine_network
from scripts.harness.tour import expect
from scripts.installer.programs import ROOT
from scripts.system_matrix import lan
from scripts.system_matrix.selinux_image import selinux_image
from scripts.system_matrix.story import Site, as_change_of_system, installs
from scripts.system_matrix.traces import traces
from scripts.virtual import machine

_REMEDY = "setsebool -P allow_execmem=1"


class VirtualMachine(machine.Machine):
    """A machine for the story, on which commands run in a login by SSH."""

    patience_seconds = float(machine.WAIT_SECONDS)
    kernel_options = ("lsm=selinux",)

    def __init__(self, folder: Path) -> None:
        system = selinux_image()
        super().__init__(system, folder / "machine", lan.MACHINE, memory="4G")
        for name in ("key", "key.pub"):
            shutil.copy(system / name, self.folder)


@contextmanager
def in_virtual_machine(folder: Path) -> Iterator[VirtualMachine]:
    """Boots the machine on the LAN, in whose network namespace this thread must be."""
    with machine_network():
        subprocess.run([ROOT / "scripts/install", "vm", "kernel"], check=True)
    guest = VirtualMachine(folder)
    try:
        guest.power_on()
        yield guest
    finally:
        guest.close()


def enforces(site: Site) -> str:
    """SELinux"""
    mode = site.machine.run("getenforce")
    expect(mode == "Enforcing", f"it is {mode}")
    context = site.type("sudo id -Z")
    expect(context.startswith("unconfined_u:unconfined_r:unconfined_t:"), f"sudo gives {context}")
    return "is enforcing"


def installs_after_refusal(site: Site) -> str:
    """orchestra install, after the remedy of its refusal"""
    before = traces(site.machine)
    refusal = site.type(f"! sudo {site.python} {site.wheel.name}/orchestra install --yes")
    expect(f"`{_REMEDY}`" in refusal, refusal)
    changes = traces(site.machine) ^ before
    expect(not changes, f"the refused installation has changed: {sorted(changes)[:20]}")
    with as_change_of_system(site):
        site.type(f"sudo {_REMEDY}")
    return installs(site)


def runs_unconfined(site: Site) -> str:
    """The master, the agent, HAProxy and the pods"""
    processes = site.machine.run("ps -o label=,args= -p \"$(pgrep -d, -f '/opt/[o]rchestra|[p]ostgres')\"")
    contexts = {line.split()[0] for line in processes.splitlines()}
    expect(contexts == {"system_u:system_r:unconfined_t:s0"}, processes)
    return "are in the domain unconfined_t"
