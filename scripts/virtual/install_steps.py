"""A new user's way from a wheel to a database that survives a reboot, a second machine, and back to nothing.

`./scripts/vm install` runs these steps. Each starts from what the one before has left, and returns what it saw.
What the user would type goes through `Site.type`, which counts and times it. All else only prepares or checks.
"""

import re
import shlex
import time
from pathlib import Path

from scripts.harness.tour import expect
from scripts.virtual import supplies
from scripts.virtual.machine import LAN, Machine
from scripts.virtual.steps import TRACES

# The first machine gets another address at its reboot, as from DHCP.
_ADDRESSES = {"one": f"{LAN}.11", "two": f"{LAN}.12"}
_ADDRESS_AFTER_REBOOT = f"{LAN}.21"
# The user's SSH key for the second machine is put here.
_SSH_FOLDER = "/root/.ssh"
_COMPOSE = "cd /srv/shop && orchestra compose"
_SQL = f"{_COMPOSE} exec -T db psql -U postgres -Atc"
# Prints the status with which ports 80 and 443 of the address $1 answer.
_ASK_PROXY = """python3 - "$1" <<'END'
import http.client, ssl, sys
plain = http.client.HTTPConnection(sys.argv[1], timeout=60)
secure = http.client.HTTPSConnection(sys.argv[1], timeout=60, context=ssl._create_unverified_context())
for connection in (plain, secure):
    connection.request("GET", "/", headers={"Host": "shop.test"})
    print(connection.getresponse().status)
END"""
# The files of python3-venv's dependencies, and apt's own. `orchestra uninstall` leaves the packages that the
# user has agreed to.
_OF_PACKAGE_MANAGER = (
    "/etc/ca-certificates", "/etc/ssl", "/usr/bin/c_rehash", "/usr/bin/openssl", "/usr/local/share/ca-certificates",
    "/usr/sbin/update-ca-certificates", "/var/cache/apt/", "/var/cache/debconf/", "/var/cache/ldconfig/",
    "/var/lib/apt/", "/var/lib/dpkg/", "/var/log/apt/", "/var/log/dpkg.log",
)  # fmt: skip


class Site:
    """Two machines on the bridge of `machine.lan`, and the commands that the user has typed there."""

    def __init__(self, image: Path, supplies_disk: Path, wheel: Path, folder: Path) -> None:
        self.wheel = wheel
        self.machines = {
            name: Machine(image, folder / name, address, supplies_disk)
            for name, address in _ADDRESSES.items()
        }
        self.first, self.second = self.machines.values()
        # Each command that the user has typed, with its duration in seconds.
        self.typed: list[tuple[str, float]] = []
        # What each machine had before Orchestra, as the lines of TRACES.
        self.bare: dict[str, set[str]] = {}

    def type(self, machine: Machine, command: str) -> str:
        """Runs a command of the user's as root, and returns all that it prints."""
        start = time.monotonic()
        said = machine.run(f"exec 2>&1; {command}")
        self.typed.append((command, time.monotonic() - start))
        with (machine.folder / "transcript").open("a") as transcript:
            transcript.write(f"# {command}\n{said}\n")
        return said

    def close(self) -> None:
        """Pulls both plugs."""
        for machine in self.machines.values():
            machine.close()


def _boot_bare(site: Site, name: str) -> None:
    """Boots a machine for the first time, and gives it a name and the supplies."""
    machine = site.machines[name]
    machine.power_on()
    machine.run("systemctl is-system-running --wait")
    files = {
        **supplies.SETTINGS,
        "/etc/hostname": name,
        "/etc/hosts": f"127.0.0.1 localhost\n127.0.1.1 {name}\n",
        "/etc/fstab": f"/dev/ubdb {supplies.MOUNT_POINT} ext4 ro,noauto\n",
        "/srv/shop/compose.yaml": Path(__file__).with_name("compose.yaml").read_text(),
    }
    script = [f"mkdir -p /srv/shop {supplies.MOUNT_POINT}"]
    script += [f"printf %s {shlex.quote(text)} >{path}" for path, text in files.items()]
    script += [f"hostname {name}", f"mount {supplies.MOUNT_POINT}"]
    machine.run(" && ".join(script))
    site.bare[name] = set(machine.run(TRACES).splitlines())


def boots(site: Site) -> str:
    """A bare machine boots"""
    _boot_bare(site, "one")
    site.first.copy_in(site.wheel, "/srv")
    has_pip = site.first.run("python3 -c 'import ensurepip' && echo yes", check=False)
    expect(not has_pip, "the machine has python3-venv already")
    return (
        f"Debian {site.first.run('cat /etc/debian_version')} with systemd, without pip, HAProxy or a network"
    )


def installs(site: Site) -> str:
    """orchestra install"""
    said = site.type(site.first, f"python3 /srv/{site.wheel.name}/orchestra install --yes --timeout 15m")
    expect("systemd keeps the master running" in said and "no HAProxy" not in said, said)
    nodes = site.first.run("orchestra get nodes --no-headers")
    expect(nodes.split()[:2] == ["one", "Ready"], f"the nodes are: {nodes}")
    return "one command leads from the wheel to a Ready node"


def runs_compose(site: Site) -> str:
    """compose up"""
    # This stands in for the pull from a public registry.
    site.first.run(f"orchestra push {supplies.MOUNT_POINT}/postgres.tar {supplies.POSTGRES_IMAGE}")
    site.type(site.first, f"{_COMPOSE} up -d")
    create = "create table if not exists orders as select 'a teapot' as item"
    site.first.until("PostgreSQL does not answer", lambda: _query(site, create))
    return "PostgreSQL runs, and stores a row"


def _query(site: Site, sql: str) -> str:
    return site.first.run(f"{_SQL} {shlex.quote(sql)}", check=False)


def _expect_proxy(site: Site, address: str) -> None:
    def answers() -> bool:
        return len(site.first.run(f"set -- {address}; {_ASK_PROXY}", check=False).split()) == 2

    site.first.until(f"ports 80 and 443 of {address} do not answer", answers)


def serves(site: Site) -> str:
    """Ports 80 and 443"""
    site.first.run("orchestra create ingress shop --rule 'shop.test/*=none:80,tls'")
    _expect_proxy(site, _ADDRESSES["one"])
    return "the HAProxy that the installation has brought answers on both"


def reboots(site: Site) -> str:
    """A reboot, with another address"""
    machine = site.first
    machine.shut_down()
    machine.address = _ADDRESS_AFTER_REBOOT
    machine.power_on()
    machine.until("the row is not back", lambda: _query(site, "select item from orders") == "a teapot")
    _expect_proxy(site, _ADDRESS_AFTER_REBOOT)
    machine.run(f"mount {supplies.MOUNT_POINT}")
    return "without any command, PostgreSQL is back with its row, and the ports answer at the new address"


def joins(site: Site) -> str:
    """A second machine"""
    _boot_bare(site, "two")
    key = (site.second.folder / "key").read_text()
    site.first.run(f"umask 077; cat >{_SSH_FOLDER}/id_ed25519", stdin=key)
    site.type(site.first, f"orchestra fleet add root@{_ADDRESSES['two']} --timeout 15m")
    overrides = shlex.quote('{"spec": {"nodeName": "two"}}')
    client = (
        f"--image {supplies.POSTGRES_IMAGE} --restart=Never --overrides {overrides} --pod-running-timeout 15m"
    )
    said = site.first.run(
        f"orchestra run client -n shop {client} --attach --command -- pg_isready -U a -h db -t 60"
    )
    expect("accepting connections" in said, f"a pod on the second machine says: {said}")
    return "it joins with one command, and a pod there reaches PostgreSQL by its name"


def _left_behind(site: Site, name: str) -> set[str]:
    new = set(site.machines[name].run(TRACES).splitlines()) - site.bare[name]
    # The reboot has changed the first machine's address, and with it the kernel's own routes.
    return {
        each
        for each in new
        if not each.startswith((*_OF_PACKAGE_MANAGER, _SSH_FOLDER)) and "dev vec0" not in each
    }


def uninstalls(site: Site) -> str:
    """orchestra uninstall"""
    if "two" in site.bare:
        site.type(site.second, "orchestra uninstall --yes --timeout 15m")
        site.first.run("orchestra delete node two")
    said = site.type(site.first, "orchestra uninstall --yes --timeout 15m")
    kept = re.search(r"the claim shop/\S+ stays in (\S+)", said)
    expect(kept, said)
    site.first.run(f"test -s {kept[1]}/PG_VERSION && rm -r /var/lib/orchestra-agent")
    for name in site.bare:
        left = _left_behind(site, name)
        expect(not left, f"{len(left)} things are left on {name}: {sorted(left)[:40]}")
    return "the volume is kept; no other file, process, unit, mount, control group, link, route or nft table is left"


def counts(site: Site) -> str:
    """What the user has typed"""
    lines = [f"{seconds:12.0f}s  {command}" for command, seconds in site.typed]
    total = sum(seconds for _, seconds in site.typed)
    return "\n".join([f"{len(site.typed)} commands in {total:.0f} s", *lines])


STEPS = (boots, installs, runs_compose, serves, reboots, joins, uninstalls, counts)
FIRST_MACHINE_STEPS = tuple(step for step in STEPS if step is not joins)
