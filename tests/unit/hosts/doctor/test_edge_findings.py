"""What the doctor says of routes and network policies."""

from orchestra.features.ingress.hosts.checks import proxy_problems
from orchestra.hosts.doctor import edge
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.doctor.firewalls import find_dropping_chains, kubelet_port_problems
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.pb import core


def problems(problems):
    found = list(problems)
    assert not any(each.is_fatal for each in found)
    return [each.cause for each in found]


def node(name, **conditions):
    listed = [{"type": kind, "status": status} for kind, status in {"Ready": "True", **conditions}.items()]
    return core.Node(metadata={"name": name}, status={"conditions": listed})


def event(revision, about, reason, kind="Warning"):
    names = {"name": about, "uid": about}
    its = {"resourceVersion": str(revision)}
    return core.Event(metadata=its, involvedObject=names, reason=reason, type=kind, message=f"{about} fails")


def test_another_program_or_a_firewall_has_the_web_ports():
    def closed(*rules):
        chain = ["table inet mine {", "chain in {", "type filter hook input priority 0; policy drop;", *rules]
        return [
            each.remedy
            for each in edge.web_port_problems(MachineFacts(firewalls=find_dropping_chains(chain, [])))
        ]

    ports = {("tcp", 80): "nginx (pid 7)", ("tcp", 443): "haproxy (pid 8)"}
    assert problems(edge.web_port_problems(MachineFacts(ports=ports))) == [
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


def test_only_a_fault_of_a_proxy_that_lasts_is_reported():
    events = [
        event(10, "a", "ProxyWorks", "Normal"),
        event(9, "a", "ProxyFailed"),
        event(1, "gone", "ProxyFailed"),
    ]
    events += [event(2, name, "ProxyFailed") for name in "bc"]
    assert problems(proxy_problems([node(name) for name in "abc"], events)) == ["b fails (and c too)"]


def test_nodes_that_cannot_enforce_policies():
    nodes = [node("a", PoliciesEnforced="True"), node("old"), node("away", Ready="Unknown")]
    (problem,) = problems(edge.policy_problems(nodes))
    assert problem.startswith("network policies are not enforced on old (old: no agent has reported")
