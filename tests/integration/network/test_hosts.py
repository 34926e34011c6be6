"""The pod network on several hosts. a and b share a network; c is behind a router; m is the master, and no node."""

import json
import shutil
import signal
import socket
import sys

import pytest

from orchestra.base.addresses import host_port
from tests.conformance.netexec import ask, dial, pods_in
from tests.conformance.networking import becomes, netexec, service
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import ORCHESTRA, NetnsCluster, until
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

# So many draws miss one of three pods once in 10^10 runs.
MANY = 60
DUAL = ("--pod-cidr=10.244.0.0/16,fd01::/56", "--service-cidr=10.96.0.0/16,fd02::/112")


class Hosts(NetnsCluster):
    def __init__(self, directory, nodes):
        super().__init__(directory, ["m", *nodes])
        self.nodes = nodes
        self.addresses = {name: self.network.address(name) for name in ("m", *nodes)}

    def sh(self, machine, script):
        return self.run(machine, "sh", "-ec", script)

    def route(self, version):
        """Gives each host one address, and moves c to a network of its own with a smaller MTU."""
        near, far, bits = ("10.77.0.", "10.78.0.", "24") if version == 4 else ("fd77::", "fd78::", "64 nodad")
        if "c" in self.nodes:
            self.sh("net", f"ip link set port-c nomaster mtu 1400; ip address add {far}1/{bits} dev port-c")
        self.sh(
            "net",
            f"ip address replace {near}1/{bits} dev bridge; echo 1 >/proc/sys/net/ipv{version}/conf/all/forwarding",
        )
        for number, name in enumerate(self.addresses, 11):
            network, mtu = (far, 1400) if name == "c" else (near, 1500)
            self.addresses[name] = f"{network}{number}"
            self.sh(
                name,
                f"ip -4 address flush eth0; ip link set eth0 mtu {mtu}; ip address add {network}{number}/{bits} dev eth0;"
                f"ip route add default via {network}1; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter",
            )

    @property
    def server(self):
        return host_port(self.addresses["m"], 7070)

    def master(self, *flags):
        self.start(
            "m",
            "master",
            f"--listen={self.server}",
            "--insecure",
            "--data-dir=m",
            PATIENT,
            *flags,
        )

    def agent(self, name, *flags, through=()):
        self.start(
            name,
            "agent",
            f"--name={name}",
            f"--master={self.server}",
            f"--data-dir={name}",
            "--stop-pods",
            *flags,
            through=through,
        )

    def up(self, *flags):
        self.master(*flags)
        for name in self.nodes:
            self.agent(name)

    def orchestra(self, machine, *words):
        return super().orchestra(machine, f"--server={self.server}", *words)

    def conditions(self):
        nodes = self.get("m", "nodes")["items"]
        return [
            each for node in nodes for each in node["status"]["conditions"] if each["type"] == "PodNetwork"
        ]

    def until_reasons(self, *wanted):
        until(self.conditions, lambda found: len(found) == len(wanted))
        becomes(lambda: tuple(each["reason"] for each in self.conditions()), wanted)

    def apply(self, *manifests):
        """The addresses of all pods by name, once they are ready."""
        path = self.directory / "applied.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))
        self.orchestra("m", "apply", "-f", str(path))
        self.orchestra("m", "wait", "--for=condition=Ready", "pod", "--all", "--timeout=120s")
        pods = self.get("m", "pods")["items"]
        return {pod["metadata"]["name"]: [each["ip"] for each in pod["status"]["podIPs"]] for pod in pods}

    def spec(self, name):
        return self.get("m", "service", name)["spec"]


def answers(host, port, protocol="tcp"):
    first = ask(host, port, protocol)
    return {first, *(ask(host, port, protocol) for _ in range(MANY if " " in first else 0))}


@pytest.mark.parametrize(
    ("version", "flags"),
    [
        pytest.param(4, (), id="IPv4", marks=pytest.mark.exhaustive),
        pytest.param(6, (), id="IPv6", marks=pytest.mark.exhaustive),
        pytest.param(4, DUAL, id="dual stack on IPv4 nodes"),
    ],
)
def test_pods_and_services_across_two_networks(tmp_path, version, flags):
    with Hosts(tmp_path, "abc") as hosts:
        hosts.route(version)
        hosts.up(*flags)
        hosts.until_reasons("Mixed", "Mixed", "VXLAN")
        pods = hosts.apply(
            service(type="NodePort", ipFamilyPolicy="PreferDualStack"),
            service("local", type="NodePort", externalTrafficPolicy="Local"),
            service("each", clusterIP="None"),
            *(
                netexec(
                    name,
                    name,
                    hostname=name,
                    subdomain="each",
                    ports=[{"containerPort": 8081, "hostPort": 81}],
                )
                for name in "abc"
            ),
        )
        web, local = hosts.spec("web"), hosts.spec("local")
        assert len(pods["a"]) == len(web["clusterIPs"]) == (2 if flags else 1)
        mtu = hosts.orchestra("m", "exec", "c", "--", "cat", "/sys/class/net/eth0/mtu")
        assert int(mtu) == (1350 if version == 4 else 1330)
        for node in "abc":
            with hosts.network.entered(node):
                check_from_node(pods, node, web)
                # The policy Local does not apply to the node's own programs.
                from_node = answers(hosts.addresses[node], local["ports"][0]["nodePort"])
                assert pods_in(from_node) == set("abc")
                if node == "a" and not flags:
                    # No tunnel lies between these two, so the pod sees the node's address.
                    assert f"b {hosts.addresses['a']} 8080" in from_node
            with hosts.network.entered("m"):
                address, client = hosts.addresses[node], hosts.addresses["m"]
                for port in web["ports"]:
                    assert pods_in(answers(address, port["nodePort"], port["name"])) == set("abc")
                assert answers(address, local["ports"][0]["nodePort"]) == {f"{node} {client} 8080"}
                assert ask(address, 81) == f"{node} {client} 8081"
        with hosts.network.entered("m"):
            outside = socket.create_server(
                (client, 90), family=socket.AF_INET if version == 4 else socket.AF_INET6
            )
        with outside:
            hosts.orchestra("m", "exec", "c", "--", "bash", "-c", f": </dev/tcp/{client}/90")
            connection, seen = outside.accept()
            connection.close()
        assert seen[0] == hosts.addresses["c"]


def check_from_node(pods, node, web):
    own = pods[node][0]
    for address in web["clusterIPs"]:
        becomes(lambda address=address: pods_in(answers(address, 80)), set("abc"))
        for protocol in ("tcp", "udp"):
            # The pod itself is one of the three.
            assert pods_in(dial(own, address, 80, protocol, MANY)) == set("abc")
    assert {f"{other} {own} 8080" for other in pods if other != node} < dial(
        own, web["clusterIP"], 80, times=MANY
    )
    assert pods_in(dial(own, "web", 80, times=MANY)) == set("abc")
    for other, addresses in pods.items():
        becomes(lambda other=other: pods_in(dial(own, f"{other}.each", 8080)), {other})
        for source, address in zip(pods[node], addresses, strict=True):
            assert dial(own, address, 8080, spaces=200_000) == {f"{other} {source} 8080"}
            assert dial(own, address, 8080, "udp") == {f"{other} {source} 8080"}
            assert pods_in([ask(address, 8080)]) == {other}


def test_addresses_outlive_the_agent_the_link_and_the_machine(tmp_path):
    with Hosts(tmp_path, "ab") as hosts:
        hosts.up()
        hosts.until_reasons("Routes", "Routes")
        published = [{"containerPort": 8081, "hostPort": 81}]
        pods = hosts.apply(service(), netexec("gone", "a", app="none"), netexec("b", "b"))
        pods = hosts.apply(netexec("a", "a", ports=published))
        hosts.orchestra("m", "delete", "pod", "gone")
        web = hosts.spec("web")["clusterIP"]

        def works(host="web"):
            with hosts.network.entered("b"):
                becomes(lambda: pods_in(dial(pods["a"][0], host, 80, times=MANY)), {"a", "b"})
                becomes(lambda: pods_in([ask(hosts.addresses["a"], 81)]), {"a"})

        works()
        hosts.stop("a", signal.SIGKILL)
        works(web)
        hosts.agent("a")
        after = hosts.apply(netexec("new", "a", app="none"), netexec("newer", "a", app="none"))
        assert after["a"] == pods["a"]
        assert len({each[0] for each in after.values()}) == 4
        works()
        hosts.sh("a", "ip link set eth0 down; ip link set eth0 up")
        works()
        # Without a master, and with nothing left in the kernel.
        hosts.stop("m")
        hosts.stop("a")
        assert "orch" not in hosts.sh("a", "ip -br link; nft list tables")
        hosts.agent("a")
        works()
        hosts.cut_power("a")
        said = hosts.run(
            "a", sys.executable, "-c", ORCHESTRA, "agent", "--reset", f"--data-dir={tmp_path / 'a'}"
        )
        assert hosts.sh("a", "ip route show proto 79; nft list tables; ip -br link | grep -c .") == "2\n", (
            said
        )


def test_each_node_says_which_network_it_has_and_why(tmp_path):
    with Hosts(tmp_path, "abcd") as hosts:
        hosts.sh("c", "ip address add 10.244.200.1/24 dev eth0")
        hosts.sh(
            "d", "nft 'table ip theirs { chain wall { type filter hook forward priority 0; policy drop; }; }'"
        )
        hosts.master()
        for name, flags in zip("abcd", ((), ("--network=vxlan",), (), ()), strict=True):
            hosts.agent(name, *flags)
        until(
            lambda: hosts.conditions()[3]["message"],
            lambda found: "firewall drops packets between pods" in found,
        )
        overlap = "--pod-cidr 10.244.0.0/16 overlaps this machine's network 10.244.200.0/24 on eth0"
        until(lambda: hosts.conditions()[2]["message"], lambda found: overlap in found)
        until(lambda: hosts.conditions()[1]["reason"], lambda found: found == "VXLAN")
        pods = hosts.apply(service(), *(netexec(name, name) for name in "abcd"))
        assert [pods[name] for name in "cd"] == [[hosts.addresses[name]] for name in "cd"]
        assert hosts.sh("d", "nft list tables") == "table ip theirs\n"
        with hosts.network.entered("a"):
            becomes(lambda: pods_in(dial(pods["a"][0], "web", 80, times=MANY)), set("abcd"))
        # Once the machines are fixed, the same agents give the same pods addresses of their own.
        hosts.sh("c", "ip address delete 10.244.200.1/24 dev eth0")
        hosts.sh("d", "nft delete table ip theirs")
        for name in "cd":
            until(
                lambda name=name: hosts.get("m", "pod", name)["status"]["podIP"], lambda ip: "10.244." in ip
            )
        with hosts.network.entered("a"):
            becomes(lambda: pods_in(dial(pods["a"][0], "web", 80, times=MANY)), set("abcd"))
        statuses = [pod["status"]["containerStatuses"][0] for pod in hosts.get("m", "pods")["items"]]
        assert [each["restartCount"] for each in statuses] == [0, 0, 1, 1]
        hosts.stop("b", signal.SIGKILL)
        hosts.agent("b", "--network=host")
        until(lambda: hosts.get("m", "pod", "b")["status"]["reason"], lambda found: found == "PodNetworkLost")
        assert hosts.sh("b", "nft list tables") == ""


def test_a_node_gets_its_pod_network_when_nft_is_installed(tmp_path):
    nft = tmp_path / "nft"
    shutil.copy(shutil.which("nft"), nft)
    nft.chmod(0o644)
    hide_nft = f'mount --bind {nft} {shutil.which("nft")}; exec "$@"'
    with Hosts(tmp_path, "a") as hosts:
        hosts.master()
        hosts.agent("a", through=("unshare", "-m", "sh", "-ec", hide_nft, "-"))
        until(lambda: hosts.conditions()[0]["message"], lambda found: "nft is missing" in found)
        assert hosts.apply(service(), netexec("a", "a")) == {"a": [hosts.addresses["a"]]}
        nft.chmod(0o755)
        ip = until(lambda: hosts.get("m", "pod", "a")["status"]["podIP"], lambda found: "10.244." in found)
        with hosts.network.entered("a"):
            becomes(lambda: pods_in(dial(ip, "web", 80)), {"a"})
        assert hosts.get("m", "node", "a")["metadata"]["labels"]["orchestra.dev/network"] == "pods"
