"""The doctor on machines with real faults. Each machine is a set of namespaces that ends with its script."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.needs import needs_pod_network

pytestmark = needs_pod_network

# Whatever the doctor reads or fixes is the machine's own. Without /run/systemd it leaves the real NTP alone.
HEALTHY = """
set -e
python=$1 PATH=$PATH:/usr/sbin:/sbin
ip link set lo up
mount -t tmpfs none "$PWD"; cd "$PWD"
mkdir upper work
mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work none /etc
rm -rf /etc/orchestra; touch /etc/passwd
for folder in /boot /run /var/lib /sys/fs/cgroup; do mount -t tmpfs -o size=2g none $folder; done
[ ! -d /lib/modules ] || mount -t tmpfs none /lib/modules
mkdir /var/lib/orchestra /var/lib/orchestra-agent /boot/firmware groups
mount -t cgroup2 none groups
echo cpu memory pids >controllers; mount --bind controllers groups/cgroup.controllers
echo quiet >cmdline; mount --bind cmdline /proc/cmdline
doctor() { $wrapper "${python%/*}/orchestra" doctor "$@" && echo "exit 0" || echo "exit $?"; }
hold() { "$python" -c "import os, signal, socket
held = socket.socket(type=socket.SOCK_$1); held.bind(('', $2))
if '$1' == 'STREAM': held.listen()
os.fork() or signal.pause()"; }
"""
PI = """
echo cpu pids >controllers
printf 'console=tty1 root=/dev/mmcblk0p2 rootwait\\r\\n' >/boot/firmware/cmdline.txt
"""
FIREWALL = """
nft 'add table inet mine; add chain inet mine pass { type filter hook forward priority 0; policy drop; }'
"""
DOCKER = """
nft 'add table ip filter; add chain ip filter DOCKER-USER
add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }
add rule ip filter FORWARD jump DOCKER-USER'
"""


@pytest.fixture
def machine(tmp_path: Path):
    def run(script: str) -> str:
        namespaces = ["unshare", "--mount", "--net", "--cgroup", "--pid", "--mount-proc", "--kill-child"]
        line = [*namespaces, "sh", "-c", HEALTHY + script, "sh", sys.executable]
        done = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    return run


# For each machine, its faults: how to plant it, words of the problem and of the remedy, whether it is fatal.
FAULTS = {
    "pi": [
        (PI, "memory controller is off", "cgroup_enable=memory", False),
        # The agent opens Docker's chain by itself.
        (DOCKER + FIREWALL, "drops forwarded", "insert rule inet mine pass", False),
        ("hold STREAM 7071", ") has TCP port 7071", "--peer-listen", True),
        ("hold DGRAM 4789", ") has UDP port 4789", "stop that program", False),
        ("mount -t tmpfs -o size=8m none /var/lib/orchestra-agent", "only 8 MiB", "make room", True),
        ("mount -t tmpfs -o size=2g none /var/lib/orchestra", "is in memory", "mount a disk", False),
        ("touch -d '+30 days' /etc/passwd", "d behind the date", "NTP", False),
    ],
    "worn": [
        ("umount -l groups", "no control groups", "mount -t cgroup2", False),
        ('while found=$(which nft); do mount --bind /dev/null "$found"; done', "nft is missing", "package nftables", False),
        ("mount -t tmpfs -o ro none /var/lib/orchestra-agent", "is read-only", "remount,rw", True),
        ("mkdir /etc/orchestra; touch /etc/orchestra/agent.yaml", "does not run", "service start agent", True),
        ("echo 'name: [' >/etc/orchestra/agent.yaml", "agent.yaml is not a YAML", "FLAG: VALUE", True),
    ],
    "crowded": [
        ("mkdir '/run/my data'; mount -t tmpfs -o nr_inodes=1 none '/run/my data'", "/run/my data has no inode", "'/run/my data'", True),
        ("mkdir /etc/orchestra; echo 'data-dir: /run/my data/a' >/etc/orchestra/agent.yaml", "does not run", "logs", True),
        ("echo cpu memory >controllers; echo cgroup_disable=pids >cmdline", "pids controller", "take `cgroup_disable=pids` off", False),
    ],
}  # fmt: skip


@pytest.mark.parametrize("name", FAULTS)
def test_each_fault_is_found_with_its_remedy(machine, name: str) -> None:
    out = machine("\n".join([*(fault[0] for fault in FAULTS[name]), "doctor -o json"]))
    assert out.endswith("exit 1\n"), out
    findings = json.loads(out.removesuffix("exit 1\n"))["findings"]
    for _, problem, remedy, is_fatal in FAULTS[name]:
        found = [(remedy in each["remedy"], each["fatal"]) for each in findings if problem in each["problem"]]
        assert found == [(True, is_fatal)], (problem, out)
    assert len(findings) == len(FAULTS[name]), out


def test_mirrored_volumes_are_checked_on_request(machine) -> None:
    out = machine(
        """mkdir -p /etc/drbd.d; touch /etc/drbd.d/r0.res
        while found=$(which resize2fs); do mount --bind /dev/null "$found"; done
        doctor --role=agent; doctor --role=agent --mirrored"""
    )
    plain, asked, _ = out.split("exit 0\n")
    assert "mirrored" not in plain
    assert "resize2fs" in asked
    assert "/etc/drbd.d has other DRBD resources, so this machine cannot hold mirrored volumes" in asked


def test_the_printed_command_repairs_a_firewall(machine) -> None:
    out = machine(
        FIREWALL
        + """doctor --role=agent | tee said
        eval "$(sed -n 's/.*`\\(.*\\)`.*/\\1/p' said)"
        doctor --role=agent"""
    )
    before, after, _ = out.split("exit 0\n")
    assert "warning  nftables drops forwarded packets" in before
    assert after.startswith("This machine, as agent: no fault found\nNot checked: a cluster")


def test_fix_changes_the_kernel_line_of_a_pi_once(machine) -> None:
    # With nft there, no fix installs anything.
    out = machine(PI + "nft -v; doctor --role=agent --fix; doctor --role=agent --fix; cat /boot/firmware/*")
    assert "Remedy: reboot: /boot/firmware/cmdline.txt switches it on already" in out
    line = "console=tty1 root=/dev/mmcblk0p2 rootwait"
    assert out.endswith(f"exit 0\n{line} cgroup_enable=memory cgroup_memory=1\n{line}\n")


def test_an_ordinary_user_learns_what_needs_root(machine) -> None:
    # The one capability lets it read a checkout in root's home.
    caps = "--inh-caps=+dac_read_search --ambient-caps=+dac_read_search"
    out = machine(PI + f"wrapper='setpriv --reuid=65534 {caps}'; doctor --role=agent --fix")
    for words in ("memory controller is off", "Not checked: the firewall", "only root can fix", "exit 1"):
        assert words in out


def test_roles_are_those_that_run_outside_of_containers(machine) -> None:
    stays = '"$python" -c "import os, signal; os.fork() or signal.pause()" orchestra'
    out = machine(f"{stays} agent; unshare --net {stays} master; hold DGRAM 4789; doctor")
    assert out.startswith("This machine, as agent: no fault found")


def test_a_failing_check_is_named_and_hides_nothing_else(machine):
    output = machine(
        "mkdir /etc/orchestra; printf %s '{data-dir: \"/a\\0\"}' >/etc/orchestra/agent.yaml; doctor"
    )
    assert "the check of this machine has failed with ValueError" in output
    assert "Traceback" in output
    assert "the agent is set up here but does not run" in output
    assert "exit 1" in output
