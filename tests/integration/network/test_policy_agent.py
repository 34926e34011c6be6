"""NetworkPolicies on real agents: before a pod's first process, and through deaths, flushes and reboots."""

import contextlib
import json
import os
import signal
import socket
import sys
import threading

from orchestra.objects.exposure.policy import ROUTED_NETWORKS
from orchestra_agent.network.netfilter import nftables
from tests.conformance.netexec import dial, pods_in
from tests.conformance.networking import becomes, netexec, service
from tests.conformance.place import container
from tests.integration.netns_cluster import ORCHESTRA, until
from tests.integration.network.test_hosts import Hosts
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

OUTSIDE = "10.77.0.1"
SEND = """
import socket, sys
for _ in range(3): socket.socket(type=socket.SOCK_DGRAM).sendto(b"?", (sys.argv[1], int(sys.argv[2])))
"""
# It stands for a kernel that lacks something which only the table for policies needs.
FAILING_NFT = """#!/bin/sh
[ -e {broken} ] && grep -q orchestra-policies /proc/self/fd/0 && echo "Error: no such feature" >&2 && exit 1
exec {nft} "$@"
"""
DROPPED = (
    "Dropped packets to the DNS server of node b (GATEWAY), port 53/UDP: "
    "no egress rule of NetworkPolicy quiet allows them"
)


def policy(name, app, **spec):
    spec["podSelector"] = {"matchLabels": {"app": app}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": name},
        "spec": spec,
    }


def apply_all(hosts):
    """The web server takes the friend, and the outside on port 8081. The quiet pod may send to one port."""
    outside = [{"ipBlock": {"cidr": f"{OUTSIDE}/32"}}]
    friends = [{"podSelector": {"matchLabels": {"app": "friend"}}}]
    rules = [{"from": friends}, {"from": outside, "ports": [{"port": 8081, "protocol": "UDP"}]}]
    script = f'for port in 7001 7002; do {sys.executable} -ISc "$0" {OUTSIDE} $port; done'
    first = container("sh", "-c", script, SEND) | {"name": "first"}
    return hosts.apply(
        policy("web", "web", ingress=rules),
        policy("quiet", "quiet", egress=[{"to": outside, "ports": [{"port": 7002, "protocol": "UDP"}]}]),
        service(),
        netexec("web", "a"),
        netexec("friend", "b", app="friend"),
        netexec("quiet", "b", app="quiet", initContainers=[first]),
    )


def udp(hosts, port=0):
    with hosts.network.entered("net"):
        made = socket.socket(type=socket.SOCK_DGRAM)
    made.bind((OUTSIDE, port))
    return made


def is_answered(link, seconds):
    link.settimeout(seconds)
    try:
        return bool(link.recv(100))
    except TimeoutError:
        return False


def until_answered(link, address):
    until(lambda: link.sendto(b"GET /", address) and is_answered(link, 0.05))


def until_closed(hosts, web):
    """Port 8081 answers a datagram that was sent after one to port 8080, which has got no answer."""

    def is_closed():
        with udp(hosts) as forbidden, udp(hosts) as allowed:
            forbidden.sendto(b"GET /", (web, 8080))
            until_answered(allowed, (web, 8081))
            return not is_answered(forbidden, 0.05)

    until(is_closed)


@contextlib.contextmanager
def never_open(hosts, web):
    """Sends to a forbidden port every two milliseconds."""
    done = threading.Event()
    with udp(hosts) as link:

        def knock():
            while not done.wait(0.002):
                link.sendto(b"GET /", (web, 8080))

        thread = threading.Thread(target=knock)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
        assert not is_answered(link, 0.05)


def tables(hosts):
    return [line for line in hosts.sh("a", "nft list tables").splitlines() if "policies" in line]


def events(hosts, reason):
    return {
        each["message"]: each["count"]
        for each in hosts.get("m", "events")["items"]
        if each["reason"] == reason
    }


def test_policies_hold_from_a_pods_first_process_to_the_reset(tmp_path):
    with Hosts(tmp_path, "ab") as hosts, udp(hosts, 7001) as forbidden, udp(hosts, 7002) as allowed:
        hosts.route(4)
        hosts.up()
        hosts.until_reasons("Routes", "Routes")
        pods = {name: found[0] for name, found in apply_all(hosts).items()}
        web = pods["web"]
        hosts.orchestra("m", "annotate", "servicecidr", "kubernetes", f"{ROUTED_NETWORKS}={OUTSIDE}")
        hosts.sh("net", f"ip route add {web} via {hosts.addresses['a']}")

        # An init container's first packet is checked against the policies.
        assert is_answered(allowed, 60)
        assert not is_answered(forbidden, 0.05)
        with hosts.network.entered("b"):
            becomes(lambda: pods_in(dial(pods["friend"], "web", 80)), {"web"})
        until_closed(hosts, web)

        # Drops become events that name the other end.
        gateway = pods["quiet"].rpartition(".")[0] + ".1"
        hosts.orchestra("m", "exec", "quiet", "--", sys.executable, "-ISc", SEND, gateway, "53")
        until(
            lambda: events(hosts, "PolicyDropped"),
            lambda found: found.get(DROPPED.replace("GATEWAY", gateway)) == 3,
        )

        # The agent dies, and its successor replaces the table.
        with never_open(hosts, web):
            before = tables(hosts)
            hosts.stop("a", signal.SIGKILL)
            until_closed(hosts, web)
            hosts.agent("a")
            until(lambda: tables(hosts), lambda found: len(found) == 1 and found != before)

        # A new label opens the pod, and the old one ends the flow that has begun meanwhile.
        with udp(hosts) as link:
            hosts.orchestra("m", "label", "--overwrite", "pod", "web", "app=open")
            until_answered(link, (web, 8080))
            hosts.orchestra("m", "label", "--overwrite", "pod", "web", "app=web")
            until(lambda: link.sendto(b"GET /", (web, 8080)) and not is_answered(link, 0.2))

        for damage in ("nft flush ruleset", "nft flush set inet $TABLE ingress_isolated"):
            before = tables(hosts)
            hosts.sh("a", f"TABLE={before[0].split()[-1]}; {damage}")
            until(lambda: tables(hosts), lambda found, old=before: len(found) == 1 and found != old)
            until_closed(hosts, web)

        # The machine reboots while no master runs.
        until(lambda: (tmp_path / "a/kept/policies").read_bytes().count(b"web"))
        hosts.stop("m")
        hosts.cut_power("a")
        hosts.sh(
            "a", "nft flush ruleset; ip -br link | grep -o '^orch[gv][0-9a-f]*' | xargs -n1 ip link delete"
        )
        with never_open(hosts, web):
            hosts.agent("a")
            until_closed(hosts, web)

        hosts.stop("a", signal.SIGKILL)
        hosts.run(
            "a", sys.executable, "-c", ORCHESTRA, "agent", "--name=a", f"--data-dir={tmp_path}/a", "--reset"
        )
        assert hosts.sh("a", "nft list tables") == ""


def test_a_node_that_cannot_enforce_starts_no_selected_pod_and_says_why(tmp_path):
    broken, nft = tmp_path / "broken", tmp_path / "nft"
    broken.touch()
    nft.write_text(FAILING_NFT.format(broken=broken, nft=nftables.find_program()))
    nft.chmod(0o755)
    with Hosts(tmp_path, "ab") as hosts:

        def status(name):
            return hosts.get("m", "pod", name)["status"]

        def condition(node):
            conditions = hosts.get("m", "node", node)["status"]["conditions"]
            (found,) = [each for each in conditions if each["type"] == "PoliciesEnforced"]
            return f"{found['status']} {found['reason']}: {found['message']}"

        hosts.master()
        hosts.agent("a", "--network=host")
        words = ("agent", "--name=b", f"--master={hosts.server}", "--data-dir=b", "--stop-pods")
        hosts.start("b", *words, through=("env", f"PATH={tmp_path}:{os.environ['PATH']}"))
        until(lambda: condition("b"), lambda found: found.startswith("True"))
        assert "--network=host" in until(lambda: condition("a"), lambda found: found.startswith("False"))
        hosts.apply(netexec("early", "b"))
        items = [policy("web", "web"), netexec("a", "a"), netexec("b", "b")]
        (tmp_path / "all.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
        hosts.orchestra("m", "apply", "-f", str(tmp_path / "all.json"))
        becomes(lambda: status("a").get("reason"), "PolicyNotEnforced")
        why = "the pod's network policies cannot be installed: nft: no such feature"
        until(lambda: events(hosts, "FailedCreatePodSandBox"), lambda found: why in found)
        assert status("b")["phase"] == "Pending"
        until(lambda: condition("b"), lambda found: found.startswith("False RulesFailed"))
        becomes(lambda: status("early").get("reason"), "PolicyNotEnforced")
        broken.unlink()
        until(lambda: condition("b"), lambda found: found.startswith("True"))
