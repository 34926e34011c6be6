"""The row `selinux`: Debian with its own kernel in qemu, whose SELinux policy is enforced."""

import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.harness.own_network import machine_network
from scripts.harness.tour import expect
from scripts.installer.programs import ROOT
from scripts.system_matrix import lan
from scripts.system_matrix.selinux_image import selinux_image
from scripts.system_matrix.story import Site, as_change_of_system, expect_ready
from scripts.system_matrix.traces import traces
from scripts.virtual import image, machine
from scripts.virtual.node_machine import add_tap, mac_address

_REMEDY = "setsebool -P allow_execmem=1"
_TAP = "machine"
_SPARE_DISK = "spare.disk"
_SPARE_BYTES = 4 << 30
# Without KVM, the guest's clock counts a nanosecond for each instruction. So Orchestra's time limits have
# the same meaning as on a slow machine, however slow the emulation is.
_EMULATED_CLOCK = ("-icount", "shift=0,sleep=on")
_PREPARE = """
import pathlib, sys
wheel, folder = sys.argv[1:]
sys.path.insert(0, wheel)
from orchestra import bootstrap
print(bootstrap.prepare(pathlib.Path(wheel), folder, "install"))
"""
_FILL_CACHE = """
import asyncio, pathlib, sys
from orchestra.hosts.doctor.local_machine import local_facts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
asyncio.run(BundleBuilder(cache=pathlib.Path(sys.argv[1])).for_host(local_facts(MachinePurpose())))
"""


class VirtualMachine(machine.Machine):
    """A machine for the story, on which commands run in a login by SSH. Its second disk is empty."""

    address = lan.MACHINE
    patience_seconds = float(machine.WAIT_SECONDS)
    # On a busy machine, the installation takes more than half an hour.
    command_seconds = 4 * machine.WAIT_SECONDS
    kernel_options = "security=selinux"

    def __init__(self, folder: Path) -> None:
        with (folder / _SPARE_DISK).open("wb") as disk:
            disk.truncate(_SPARE_BYTES)
        devices = [
            "-drive", f"file={_SPARE_DISK},format=raw,if=virtio,cache=unsafe",
            "-netdev", f"tap,id=lan,ifname={_TAP},script=no,downscript=no",
            "-device", f"virtio-net-pci,netdev=lan,romfile=,mac={mac_address(1)}",
            *(() if machine.has_kvm() else _EMULATED_CLOCK),
        ]  # fmt: skip
        super().__init__(selinux_image(), folder, devices, memory="4G")

    def _make_files(self) -> None:
        self.reinstall()
        for name in ("key", "key.pub"):
            shutil.copy(self._image / name, self.folder)

    def reboot(self) -> None:
        before = self.boot_id()
        # The connection may end before the answer.
        self.run("systemctl reboot", check=False)
        self.until("the machine does not come back", lambda: self.boot_id() not in ("", before))

    def shell_command(self) -> str:
        assert self._qemu is not None
        enter = ["nsenter", f"--target={self._qemu.pid}", "--net"]
        return shlex.join([*enter, "ssh", "-F", str(self.ssh_config), machine.HOST])


@contextmanager
def in_qemu(folder: Path) -> Iterator[VirtualMachine]:
    """Boots the machine on the LAN, in whose network namespace this thread must be."""
    with machine_network():
        subprocess.run([ROOT / "scripts/install", "vm"], check=True)
    add_tap(_TAP)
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


def _prepare_installer(wheel: Path, folder: Path) -> str:
    """Does in a new folder what the install command does before it changes a machine. Returns its Python."""
    folder.mkdir()
    with machine_network():
        python = image.run(sys.executable, "-I", "-c", _PREPARE, str(wheel), str(folder)).splitlines()[-1]
        # The standard library has files that are meant not to compile.
        subprocess.run([python, "-I", "-m", "compileall", "-qq", folder], check=False)
        image.run(python, "-I", "-c", _FILL_CACHE, f"{folder}/cache/orchestra")
    return python


def _follow_refusal(site: Site, command: str) -> None:
    """Checks that the install command changes nothing at first, and runs the remedy that it names."""
    before = traces(site.machine)
    refusal = site.type(f"! {command}")
    expect(f"`{_REMEDY}`" in refusal, refusal)
    changes = traces(site.machine) ^ before
    expect(not changes, f"the refused installation has changed: {sorted(changes)[:20]}")
    with as_change_of_system(site):
        site.type(f"sudo {_REMEDY}")


def installs_prepared(site: Site) -> str:
    """orchestra install, after the remedy of its refusal"""
    # Emulated, pip and the packing of the bundle would take half an hour. So this machine does both.
    guest = site.machine
    assert isinstance(guest, VirtualMachine)
    folder = guest.folder / "installer"
    python = _prepare_installer(site.wheel, folder)
    image.make_disk(folder, guest.folder / _SPARE_DISK, f"{_SPARE_BYTES >> 10}k")
    # The files get the label of the install command's temporary folder in /opt.
    guest.run(f"mkdir -p {folder} && mount -o context=system_u:object_r:usr_t:s0 /dev/vdb {folder}")
    command = f"sudo XDG_CACHE_HOME={folder}/cache {python} -I -m orchestra install --yes"
    _follow_refusal(site, command)
    said = site.type(command)
    guest.run(f"umount {folder} && rmdir --parents --ignore-fail-on-non-empty {folder}")
    return expect_ready(site, said)


def runs_unconfined(site: Site) -> str:
    """The master, the agent, HAProxy and the pods"""
    processes = site.machine.run("ps -o label=,args= -p \"$(pgrep -d, -f '/opt/[o]rchestra|[p]ostgres')\"")
    contexts = {line.split()[0] for line in processes.splitlines()}
    expect(contexts == {"system_u:system_r:unconfined_t:s0"}, processes)
    return "are in the domain unconfined_t"
