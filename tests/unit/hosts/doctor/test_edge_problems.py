"""What the doctor says of the ports of routes and of the kubelet."""

from orchestra.hosts.doctor import edge
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import find_dropping_chains, kubelet_port_problems
from orchestra.hosts.doctor.purpose import MachinePurpose


def causes(problems):
    found = list(problems)
    assert not any(each.is_fatal for each in found)
    return [each.cause for each in found]


def test_another_program_or_a_firewall_has_the_web_ports():
    def closed(*rules):
        chain = ["table inet mine {", "chain in {", "type filter hook input priority 0; policy drop;", *rules]
        return [
            each.remedy
            for each in edge.web_port_problems(MachineFacts(firewalls=find_dropping_chains(chain, [])))
        ]

    ports = {("tcp", 80): "nginx (pid 7)", ("tcp", 443): "haproxy (pid 8)"}
    assert causes(edge.web_port_problems(MachineFacts(ports=ports))) == [
        "nginx (pid 7) has TCP port 80, which the proxy of routes needs"
    ]
    assert closed("tcp dport { 22, 80, 400-500 } accept") == []
    assert closed("tcp dport 80 accept", "tcp dport 8443 accept") == [
        "open it on this host: `nft insert rule inet mine in tcp dport 443 accept`"
    ]


def test_a_firewall_keeps_scrapers_from_the_kubelets_port():
    def remedies(*rules):
        chains = find_dropping_chains([], [":INPUT DROP [0:0]", *rules])
        return [each.remedy for each in kubelet_port_problems(chains, MachinePurpose().kubelet_port)]

    assert remedies() == [
        "open it on this host to the ADDRESS of each machine that needs it: "
        "`iptables -I INPUT -s ADDRESS -p tcp --dport 10250 -j ACCEPT`"
    ]
    assert remedies("-A INPUT -p tcp -m tcp --dport 10250 -j ACCEPT") == []
