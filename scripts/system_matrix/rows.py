"""The rows of the matrix: each is a machine, and the story with the steps that are special to it."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from scripts.harness.tour import expect
from scripts.system_matrix import downloads, lan, selinux
from scripts.system_matrix.machine import Machine, in_namespaces
from scripts.system_matrix.roots import System
from scripts.system_matrix.story import (
    HOME,
    Site,
    Step,
    as_change_of_system,
    expect_page,
    install,
    installs,
    reboots,
    story,
)
from scripts.virtual.image import SUITE
from scripts.virtual.supplies import POSTGRES_IMAGE
from tests.released.versions import COMMITS, LAST_RELEASE

_DOCKER_PORT = 8090
_WIRED = f"""[connection]
id=wired
type=ethernet
interface-name=eth0
[ipv4]
method=manual
address1={lan.MACHINE}/{lan.PREFIX_LENGTH},{lan.ROUTER}
dns={lan.ROUTER}
[ipv6]
method=link-local
"""


class Row(NamedTuple):
    """`boot` gets an empty folder, and runs in the LAN's network namespace."""

    summary: str
    steps: Sequence[Step]
    boot: Callable[[Path], AbstractContextManager[Machine]] = partial(in_namespaces, System())


def has_experimental(site: Site) -> str:
    """The newest packages"""
    site.use_suites("sid", "experimental")
    site.apt("full-upgrade")
    # A new Python is in the archive long before it becomes the default.
    site.python = site.machine.run(
        r"apt-cache pkgnames python3. | grep -xE 'python3\.[0-9]+' | sort -V | tail -n 1"
    )
    site.apt(f"install --target-release experimental {site.python}-venv haproxy")
    return site.machine.run(f'echo "$({site.python} -V), $(haproxy -v | head -n 1)"')


def has_32_bit_wheels(site: Site) -> str:
    """Wheels for a 32-bit system"""
    site.machine.run("mkdir /srv/wheels && echo 'find-links = /srv/wheels' >>/etc/pip.conf")
    for wheel in downloads.i386_wheels().iterdir():
        site.machine.copy_in(wheel, "/srv/wheels")
    sizes = site.machine.run("echo $(getconf LONG_BIT) $(uname -m)")
    expect(sizes == "32 x86_64", f"the programs and the kernel are: {sizes}")
    site.can_download_python = False
    return "its programs have 32 bits, and its kernel says x86_64"


def is_unprivileged(site: Site) -> str:
    """An unprivileged container"""
    mapping = site.machine.run("cat /proc/1/uid_map").split()
    expect(mapping == ["0", "100000", "65536"], f"its users are mapped as {mapping}")
    return "its root is the host's user 100000"


def has_firewalld(site: Site) -> str:
    """firewalld is installed"""
    site.apt("install firewalld")
    return "with its default zone"


def firewalld_runs(site: Site) -> str:
    """firewalld runs"""
    site.machine.run("firewall-cmd --state")
    zone = site.machine.run("firewall-cmd --get-default-zone")
    expect(zone == "public", f"its default zone is {zone}")
    return "its default zone is public"


def reloads_firewalld(site: Site) -> str:
    """firewall-cmd --reload"""
    return site.type("sudo firewall-cmd --reload")


def has_ufw(site: Site) -> str:
    """ufw is installed"""
    site.apt("install ufw")
    return site.machine.run("ufw --force enable")


def ufw_denies(site: Site) -> str:
    """ufw is active"""
    status = site.machine.run("ufw status verbose")
    expect("Status: active" in status and "deny (incoming)" in status, status)
    return "it denies incoming connections by default"


def reloads_ufw(site: Site) -> str:
    """ufw reload"""
    return site.type("sudo ufw reload")


def has_network_manager(site: Site) -> str:
    """NetworkManager and systemd-resolved are installed"""
    site.apt("install network-manager systemd-resolved")
    profile = "/etc/NetworkManager/system-connections/wired.nmconnection"
    site.write({profile: _WIRED})
    site.machine.run(f"chmod 600 {profile} && rm /etc/systemd/network/eth0.network")
    site.machine.run("systemctl disable systemd-networkd.service")
    return "in place of systemd-networkd"


def network_manager_manages(site: Site) -> str:
    """NetworkManager manages eth0"""
    devices = site.machine.run("nmcli --terse --fields DEVICE,STATE,CONNECTION device")
    expect("eth0:connected:wired" in devices.splitlines(), devices)
    site.machine.run("grep -x 'nameserver 127.0.0.53' /etc/resolv.conf")
    return "and names are resolved by systemd-resolved's stub"


def restarts_network_manager(site: Site) -> str:
    """NetworkManager and systemd-resolved restart"""
    site.type("sudo systemctl restart NetworkManager systemd-resolved && nm-online --quiet")
    return "as after an update"


def has_docker(site: Site) -> str:
    """Docker is installed"""
    site.apt("install docker.io docker-cli")
    site.machine.run(f"docker load --input {HOME}/postgres.tar")
    # Each request makes the container ask the LAN.
    serve = (
        "mkdir -p /tmp/cgi-bin; cd /tmp; "
        f'printf "#!/bin/sh\\necho\\nwget -q -O - {lan.MIRROR}/greeting" >cgi-bin/outside; '
        "chmod +x cgi-bin/outside; exec httpd -f -p 80"
    )
    options = f"--detach --restart always --stop-timeout 0 --publish {_DOCKER_PORT}:80 --entrypoint sh"
    site.machine.run(f"docker run {options} {POSTGRES_IMAGE} -c '{serve}'")
    return site.machine.run("docker --version")


def docker_serves(site: Site) -> str:
    """Docker's container"""
    site.eventually(lambda: expect_page(site, _DOCKER_PORT, "/cgi-bin/outside", lan.GREETING))
    return "answers at its published port, and reaches the LAN"


def lacks_conda(site: Site) -> str:
    """No Python can be downloaded"""
    site.machine.run("sed -i /ORCHESTRA_CONDA_CHANNEL/d /etc/environment")
    site.can_download_python = False
    return "conda-forge is out of reach"


def upgrades_debian(site: Site) -> str:
    """apt full-upgrade, and a reboot"""
    with as_change_of_system(site):
        site.use_suites(SUITE)
        site.apt("full-upgrade")
        site.apt("autoremove --purge")
        reboots(site)
    site.machine.run("! test -e /usr/bin/python3.11 && ! test -e /usr/lib/python3.11/os.py")
    return f"Debian {site.machine.run('cat /etc/debian_version')}, without Python 3.11"


def installs_release(site: Site) -> str:
    """orchestra install, of the last release"""
    wheel = downloads.released_wheel(COMMITS[LAST_RELEASE])
    site.machine.copy_in(wheel, HOME)
    install(site, wheel)
    site.machine.run(f"rm {HOME}/{wheel.name}")
    return wheel.name


def _project_processes(site: Site) -> str:
    return site.machine.run("pgrep --oldest --exact postgres && pgrep --oldest --full '^httpd -f'")


def upgrades_orchestra(site: Site) -> str:
    """orchestra install --upgrade"""
    before = _project_processes(site)
    said = installs(site, "--upgrade")
    after = _project_processes(site)
    expect(after == before, f"the pods' processes were {before.split()}, and now are {after.split()}")
    return f"{said}; the pods have the same processes"


def loses_python(site: Site) -> str:
    """The system's Python is removed"""
    with as_change_of_system(site):
        site.apt("purge $(dpkg --get-selections 'python3*' 'libpython3*' | cut -f 1)")
    site.machine.run("! ls /usr/bin/python3*")
    return "with its libraries"


def has_nftables_1(site: Site) -> str:
    """Debian 12's nftables"""
    # Ubuntu 22.04 and Rocky Linux 9 have version 1.0. Debian 11's own is too old for the pod network.
    site.use_suites("bookworm")
    site.apt("install nftables")
    site.use_suites("bullseye")
    python = site.machine.run("python3 -V")
    expect(python.startswith("Python 3.9."), f"the system now has {python}")
    return f"{site.machine.run('nft --version')}, beside {python}"


def has_short_sudo_path(site: Site) -> str:
    """sudo ignores /usr/local/bin"""
    site.write({"/etc/sudoers.d/path": "Defaults secure_path=/sbin:/bin:/usr/sbin:/usr/bin\n"})
    path = site.type("sudo printenv PATH")
    expect("/usr/local" not in path, f"sudo's PATH is {path}")
    return "as on Rocky Linux"


ROWS = {
    "stable": Row("Debian 13", story()),
    "sid": Row(
        "Debian sid and experimental, with their newest Python and HAProxy",
        story(before=[has_experimental]),
        partial(in_namespaces, System("sid")),
    ),
    "i386": Row(
        "a 32-bit system under a 64-bit kernel",
        story(before=[has_32_bit_wheels]),
        partial(in_namespaces, System(architecture="i386")),
    ),
    "container": Row(
        "an unprivileged system container",
        story(before=[is_unprivileged]),
        partial(in_namespaces, System(), is_unprivileged=True),
    ),
    "firewalld": Row(
        "firewalld, which is reloaded",
        story(before=[has_firewalld], meanwhile=[reloads_firewalld], throughout=[firewalld_runs]),
    ),
    "ufw": Row(
        "ufw, which is reloaded", story(before=[has_ufw], meanwhile=[reloads_ufw], throughout=[ufw_denies])
    ),
    "networkmanager": Row(
        "NetworkManager with systemd-resolved",
        story(
            before=[has_network_manager],
            meanwhile=[restarts_network_manager],
            throughout=[network_manager_manages],
        ),
    ),
    "docker": Row("beside a container of Docker's", story(before=[has_docker], throughout=[docker_serves])),
    "debian-upgrade": Row(
        "Debian 12, which is upgraded to 13",
        story(before=[lacks_conda], meanwhile=[upgrades_debian]),
        partial(in_namespaces, System("bookworm")),
    ),
    "from-release": Row(
        "installed by the last release, and upgraded",
        story(installation=installs_release, meanwhile=[upgrades_orchestra, loses_python]),
    ),
    "old-python": Row(
        "Debian 11 with Python 3.9, and the sudo of Rocky Linux",
        story(before=[has_nftables_1, has_short_sudo_path]),
        partial(in_namespaces, System("bullseye")),
    ),
    "selinux": Row(
        "SELinux enforcing, under User-Mode Linux",
        story(
            installation=selinux.installs_after_refusal,
            meanwhile=[selinux.runs_unconfined],
            throughout=[selinux.enforces],
        ),
        selinux.in_virtual_machine,
    ),
}
