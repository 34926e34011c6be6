"""Nodes beside Debian's real firewalld, which runs with a message bus in namespaces of its own."""

import contextlib
import signal
import socket
import subprocess
import sys
from pathlib import Path

from orchestra.hosts.doctor.firewall_rules import Opening, change_script
from scripts.installer.programs import TOOLS
from tests.conformance.netexec import ask, dial, pods_in
from tests.conformance.networking import becomes, netexec, service
from tests.integration.netns_cluster import ORCHESTRA, until
from tests.integration.network.test_hosts import MANY, Hosts
from tests.needs import needs, needs_pod_network

pytestmark = [needs_pod_network, needs("firewalld-files")]

_BUS = """<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen>
<policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>"""
# /usr is writable so that Python can cache firewalld's modules, which every `firewall-cmd` would compile again.
_MOUNT = """
mkdir "$2/upper" "$2/work" "$2/usr-upper" "$2/usr-work"
mount -t overlay -o "lowerdir=$1/usr:/usr,upperdir=$2/usr-upper,workdir=$2/usr-work" overlay /usr
mount -t overlay -o "lowerdir=$1/etc:/etc,upperdir=$2/upper,workdir=$2/work" overlay /etc
mount -t tmpfs tmpfs /run
mkdir /run/dbus
exec dbus-daemon --nofork --print-address --config-file="$2/bus.conf"
"""


class Firewalld:
    """The firewalld of one machine. `through` runs a command where it is installed."""

    def __init__(self, stack: contextlib.ExitStack, hosts: Hosts, machine: str) -> None:
        self._hosts = hosts
        self._machine = machine
        self._stack = stack
        self._folder = folder = hosts.directory / f"{machine}-firewalld"
        folder.mkdir()
        (folder / "bus.conf").write_text(_BUS)
        bus = self._start("unshare", "-m", "sh", "-ec", _MOUNT, "-", f"{TOOLS}/firewalld-files", str(folder))
        assert bus.stdout.readline()
        self.through = ("nsenter", f"--mount=/proc/{bus.pid}/ns/mnt", f"--wd={hosts.directory}")
        self.policies_folder = Path(f"/proc/{bus.pid}/root/etc/firewalld/policies")

    def _start(self, *words: str) -> subprocess.Popen[bytes]:
        command = self._hosts.within(self._machine, *words)
        process = self._stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        self._stack.callback(process.kill)
        return process

    def start(self) -> None:
        self._daemon = self._start(*self.through, "firewalld", "--nofork", f"--log-file={self._folder}/log")
        until(lambda: self.cmd("--state"), lambda said: "running" in said)

    def stop(self) -> None:
        self._daemon.terminate()
        self._daemon.wait()

    def cmd(self, *flags: str) -> str:
        return self._hosts.run(self._machine, *self.through, "firewall-cmd", *flags)


def test_a_fleet_opens_a_port_to_one_machine_and_takes_back_only_its_own_rule(tmp_path):
    with Hosts(tmp_path, "ab") as hosts, contextlib.ExitStack() as stack:
        wall = Firewalld(stack, hosts, "a")
        wall.start()
        with hosts.network.entered("a"):
            stack.enter_context(socket.create_server(("", 7071)))
        owners = 'rule family="ipv6" source address="2001:db8::2" port port="7071" protocol="tcp" accept'
        wall.cmd("--permanent", f"--add-rich-rule={owners}")
        rules = [Opening("firewalld:public", "tcp", 7071, ip) for ip in (hosts.addresses["b"], "2001:db8::2")]

        def reaches(machine):
            with hosts.network.entered(machine), socket.socket() as client:
                return client.connect_ex((hosts.addresses["a"], 7071)) == 0

        hosts.run("a", *wall.through, "sh", "-c", change_script([], rules[:1]))
        hosts.run("a", *wall.through, "sh", "-c", change_script(rules[:1], rules))
        assert (reaches("b"), reaches("m")) == (True, False)
        hosts.run("a", *wall.through, "sh", "-c", change_script(rules, rules[1:]))
        assert not reaches("b")
        wall.stop()
        hosts.run("a", *wall.through, "sh", "-c", change_script(rules, []))
        assert hosts.run("a", *wall.through, "firewall-offline-cmd", "--list-rich-rules").strip() == owners


def test_pods_work_beside_firewalld_and_the_machine_stays_closed(tmp_path):
    with Hosts(tmp_path, "ab") as hosts, contextlib.ExitStack() as stack:
        wall = Firewalld(stack, hosts, "a")
        wall.start()
        # IPv6 pods on IPv4 nodes take the tunnel. `--add-source` is what podman does.
        wall.cmd("--permanent", "--add-port=4789/udp")
        wall.cmd("--add-port=4789/udp", "--add-port=5001/tcp")
        wall.cmd("--zone=trusted", "--add-source=10.88.0.0/16")
        hosts.master("--pod-cidr=10.200.0.0/16,fd01::/56", "--service-cidr=10.96.0.0/16,fd02::/112")
        hosts.agent("a", through=wall.through)
        hosts.agent("b")
        hosts.until_reasons("Mixed", "Mixed")
        assert wall.cmd("--zone=trusted", "--list-sources") == "10.88.0.0/16\n"
        pods = hosts.apply(service(type="NodePort"), netexec("a", "a"), netexec("b", "b"))

        def works():
            with hosts.network.entered("b"):
                for ip in pods["a"]:
                    until(lambda ip=ip: ask(ip, 8080), lambda answer: answer.startswith("a "))
                for ip in pods["b"]:
                    becomes(lambda ip=ip: pods_in(dial(pods["a"][0], ip, 8080)), {"b"})
                becomes(lambda: pods_in(dial(pods["a"][0], "web", 80, times=MANY)), {"a", "b"})

        works()
        with hosts.network.entered("m"):
            node_port = hosts.spec("web")["ports"][0]["nodePort"]
            until(lambda: ask(hosts.addresses["a"], node_port), lambda answer: answer.startswith("a "))

        # A pod reaches the machine's open port, and not its closed one.
        with hosts.network.entered("a"):
            for port in (5001, 5002):
                stack.enter_context(socket.create_server(("", port)))
        connect = "import socket, sys; print(socket.socket().connect_ex((sys.argv[1], int(sys.argv[2]))))"
        from_pod = ("exec", "a", "--", sys.executable, "-c", connect, hosts.addresses["a"])
        errors = [int(hosts.orchestra("m", *from_pod, port)) for port in ("5001", "5002")]
        assert list(map(bool, errors)) == [False, True]

        # Pods do not depend on the zone's own forwarding between its interfaces.
        wall.cmd("--permanent", "--remove-forward")
        wall.cmd("--reload")
        works()
        wall.stop()
        wall.start()
        works()

        hosts.stop("a", signal.SIGKILL)
        reset = (sys.executable, "-c", ORCHESTRA, "agent", "--reset", f"--data-dir={tmp_path / 'a'}")
        hosts.run("a", *wall.through, *reset)
        assert "orch" not in hosts.sh("a", "nft list ruleset") + wall.cmd("--list-all-zones")
        assert not list(wall.policies_folder.iterdir())
