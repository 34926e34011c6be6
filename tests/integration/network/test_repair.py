"""A node on a machine where other programs take away or change what the agent has set up."""

from tests.conformance.networking import becomes
from tests.integration.network.test_hosts import DUAL, Hosts
from tests.integration.network.test_paths import start
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

DAMAGES = (
    "ip link set $POD down; ip link set $POD up",
    "ip link set $POD down",
    "ip link set $POD address 02:00:00:00:00:07",
    "ip link delete $POD",
    "ip neigh flush nud permanent dev $TUNNEL",
    "ip neigh replace 10.244.0.2 lladdr 02:00:00:00:00:07 dev $POD; ip neigh replace 10.244.1.2 lladdr 02:00:00:00:00:07 dev $POD",
    "bridge fdb show dev $TUNNEL | while read mac rest; do bridge fdb delete $mac dev $TUNNEL; done",
    "ip link set $TUNNEL down",
    "ip link delete $TUNNEL",
    "ip link delete $GATEWAY",
    "ip link set $GATEWAY down",
    "ip address flush $GATEWAY; ip address flush $TUNNEL",
    "ip route flush proto 79; ip -6 route flush proto 79",
    "echo 0 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv6/conf/all/forwarding",
    "echo 0 >/proc/sys/net/ipv4/conf/eth0/forwarding",
    "nft flush ruleset",
    "nft flush map ip $TABLE services",
    "nft flush chain ip $TABLE arriving",
)
NAMES = """
named() { ip -br link | grep -o "^$1[0-9a-f]*"; }
POD=$(named orchp) TUNNEL=$(named orchv) GATEWAY=$(named orchg); TABLE=orchestra-${GATEWAY#orchg}
"""
DEVICES_UP = "ip -br link show up | grep -o '^orch[gpv]' | sort -u"


def test_what_other_programs_take_away_comes_back(tmp_path):
    with Hosts(tmp_path, "ab") as hosts:
        works = start(hosts, 4, *DUAL)
        assert (
            hosts.sh("a", "cat /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait").strip() == "3600"
        )
        for damage in DAMAGES:
            works()
            # Traffic does not need the gateway's device, so it may flow before that is back.
            becomes(lambda: hosts.sh("a", DEVICES_UP).split(), ["orchg", "orchp", "orchv"])
            # A failure then shows which one it was.
            print(damage)
            hosts.sh("a", NAMES + damage)
        works()
