"""A machine's life in a fleet. Each step starts from what the one before has left, and returns what it saw."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.harness.own_network import machine_network
from scripts.harness.tour import NODE_PORT, expect
from scripts.virtual.machine import HOST, WAIT_SECONDS, Machine
from tests.integration.fleet.wheels import wheel_of

MASTER = "orchestra-master"
AGENT = "orchestra-agent"
UNITS = (MASTER, AGENT)
NEXT_VERSION = "99.0.0"
# Debian's own logs, caches and temporary folders come and go.
TRACES = r"""set -e
find / /run /tmp /dev/shm -xdev \( -path /var/log/journal -o -path /var/lib/systemd -o -path /run/systemd \
    -o -path /run/udev -o -path /run/user -o -path /usr/share -o -path /usr/lib -o -path /srv \
    -o -name 'systemd-private-*' \) -prune -o -print
find /sys/fs/cgroup -maxdepth 2 -type d \( -name '*orchestra*' -o ! -path '*.*' \)
findmnt -rno TARGET; ls /sys/class/net; ip -4 route show table all; ip rule; nft list tables; cat /etc/passwd
systemctl list-units --all --no-legend 'orchestra*'
pgrep -a 'python|orchestra' || true"""


def _fleet(machine: Machine, *words: str) -> None:
    command = [str(Path(sys.executable).with_name("orchestra")), "fleet", *words]
    command += ["--ssh-config", str(machine.ssh_config), "--timeout", "15m"]
    variables = {**os.environ, "ORCHESTRA_CONFIG": str(machine.folder / "config")}
    log = machine.folder / f"fleet-{words[0]}.log"
    # The command downloads what the machine's bundle needs.
    with machine_network(), log.open("w") as output:
        code = subprocess.call(
            command,
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            timeout=4 * WAIT_SECONDS,
        )
    expect(code == 0, f"orchestra fleet {words[0]} ended with {code}:\n{log.read_text()}")


def _unit(machine: Machine, name: str) -> dict[str, str]:
    shown = machine.run(
        f"systemctl show {name} -p Type,ActiveState,UnitFileState,MainPID,NRestarts,WatchdogUSec"
    )
    return dict(line.partition("=")[::2] for line in shown.splitlines())


def _witness(machine: Machine) -> bytes:
    """The name of the process behind the node port; empty if none answers."""
    try:
        with socket.create_connection((machine.address, NODE_PORT), timeout=20) as connection:
            return connection.recv(100)
    except OSError:
        return b""


def _until_serving(machine: Machine) -> None:
    machine.until("the pod does not answer", lambda: _witness(machine))


@contextmanager
def _keeping_pods(machine: Machine, *replaced: str) -> Iterator[None]:
    """Checks that the pod keeps its process across the block, and the `replaced` units get new ones."""
    name = _witness(machine)
    pids = {unit: _unit(machine, unit)["MainPID"] for unit in replaced}
    expect(name, "the pod does not answer")
    yield
    for unit, pid in pids.items():
        expect(_unit(machine, unit)["MainPID"] not in (pid, "0"), f"{unit} has no new process")
    # This works only when the new agent has taken the pod over.
    machine.run("orchestra exec deployment/witness -- test ! -e /srv/witness/notes")
    _until_serving(machine)
    expect(_witness(machine) == name, "the pod's process was replaced")


def _expect_graceful_end(machine: Machine) -> None:
    notes = machine.run("touch /srv/witness/notes && cat /srv/witness/notes && rm /srv/witness/notes").split()
    expect(notes == ["preStop", "finished"], f"the pod has noted {notes}")


def boots(machine: Machine) -> str:
    """A bare machine boots"""
    machine.power_on()
    machine.run("systemctl is-system-running --wait")
    (machine.folder / "bare").write_text(machine.run(TRACES))
    versions = machine.run(
        "echo Debian $(cat /etc/debian_version); systemctl --version | head -1; python3 -V"
    )
    return ", ".join(versions.splitlines())


def launches(machine: Machine) -> str:
    """fleet up"""
    _fleet(machine, "up", HOST)
    manifest = Path(__file__).with_name("witness.yaml").read_text()
    machine.run("install -d -m 777 /srv/witness && orchestra apply -f -", manifest)
    _until_serving(machine)
    return "a pod answers on its node port"


def has_units(machine: Machine) -> str:
    """Both units"""
    wanted = {"Type": "notify", "ActiveState": "active", "UnitFileState": "enabled", "NRestarts": "0"}
    for name in UNITS:
        unit = _unit(machine, name)
        expect(wanted.items() <= unit.items(), f"{name} is {unit}")
        expect(
            machine.run(f"journalctl -q -t {name} _PID={unit['MainPID']}"), f"{name} is not in the journal"
        )
    complaints = machine.run("systemd-analyze verify /etc/systemd/system/orchestra-*.service 2>&1")
    expect(not complaints, complaints)
    return "active as Type=notify, log to the journal, pass systemd-analyze verify"


def restarts(machine: Machine) -> str:
    """Restart of the agent"""
    with _keeping_pods(machine, AGENT):
        machine.run(f"systemctl restart {AGENT}")
    return "the pod keeps its process"


def freezes(machine: Machine) -> str:
    """Frozen agent"""
    before = _unit(machine, AGENT)

    def is_replaced() -> bool:
        unit = _unit(machine, AGENT)
        return unit["ActiveState"] == "active" and unit["MainPID"] != before["MainPID"]

    # The only node is lost meanwhile, so its pods are not evicted for five minutes.
    with _keeping_pods(machine, AGENT):
        machine.run(f"kill -STOP {before['MainPID']}")
        machine.until("the agent is not replaced", is_replaced)
        machine.until("the node is not ready", lambda: "Ready" in machine.run("orchestra get nodes").split())
    machine.run(f"journalctl -u {AGENT} --grep 'Watchdog timeout'")
    return f"the watchdog ({before['WatchdogUSec']}) replaces it, the pod keeps its process"


def upgrades(machine: Machine) -> str:
    """fleet upgrade"""
    with _keeping_pods(machine, *UNITS):
        _fleet(machine, "upgrade", "--to", str(wheel_of(machine.folder, NEXT_VERSION)))
    nodes = machine.run("orchestra get nodes")
    expect(NEXT_VERSION in nodes, f"the node has not got the new version:\n{nodes}")
    return f"the node runs {NEXT_VERSION}, the pod keeps its process"


def shuts_down(machine: Machine) -> str:
    """Shutdown"""
    machine.shut_down()
    machine.power_on()
    _expect_graceful_end(machine)
    for name in UNITS:
        last = machine.run(f"journalctl -b -1 -u {name} _PID=1 -o cat").rpartition("Stopping")[2]
        expect("Deactivated successfully" in last, f"{name} has not stopped cleanly: {last}")
    return "the pod runs its preStop hook and finishes 5 s of work, both units stop cleanly"


def starts_at_boot(machine: Machine) -> str:
    """Next boot"""
    machine.run("systemctl is-system-running --wait")
    for name in UNITS:
        unit = _unit(machine, name)
        expect((unit["ActiveState"], unit["NRestarts"]) == ("active", "0"), f"{name} is {unit}")
    _until_serving(machine)
    return "both units start at the first attempt, the pod answers"


def reboots(machine: Machine) -> str:
    """node reboot"""
    before = machine.boot_id()
    # A command that waits would go down with its machine.
    machine.run(f"orchestra node reboot {HOST} --wait=false")
    machine.until("the machine has not rebooted", lambda: machine.boot_id() not in ("", before))
    _expect_graceful_end(machine)
    _until_serving(machine)
    machine.until(
        "the node is not back in service", lambda: "Ready" in machine.run("orchestra get nodes").split()
    )
    return "the pod ends gracefully, the node is back and schedulable, the pod answers"


def resets(machine: Machine) -> str:
    """fleet reset"""
    _fleet(machine, "reset", "--yes")
    left = set(machine.run(TRACES).splitlines()) - set((machine.folder / "bare").read_text().splitlines())
    expect(not left, f"{len(left)} things are left: {sorted(left)[:40]}")
    return "no file, process, unit, mount, control group, link, route or nft table is left"


STEPS = (boots, launches, has_units, restarts, upgrades, shuts_down, starts_at_boot, reboots, freezes, resets)
