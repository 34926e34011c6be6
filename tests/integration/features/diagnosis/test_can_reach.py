"""What `orchestra can-reach` answers. The objects are written as agents and controllers would write them."""

import json

import pytest

from orchestra.objects.kinds import kind_of
from orchestra.pb import core, discovery
from tests.integration.access.secure_master import secure_master, typed
from tests.integration.api_master import serving
from tests.integration.clusters import PATIENT_COMMAND
from tests.unit.objects.traffic.making import namespace, node, pod, policy

DB = """
podSelector: {matchLabels: {app: db}}
ingress:
- {from: [{podSelector: {matchLabels: {app: web, track: stable}}}], ports: [{port: sql}]}
- {from: [{namespaceSelector: {matchLabels: {team: ops}}}], ports: [{port: 9187}]}
- {from: [{ipBlock: {cidr: 198.51.100.0/24, except: [198.51.100.128/25]}}], ports: [{port: 5432}]}
"""
WEB = """
podSelector: {matchLabels: {app: web}}
ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: orchestra-proxy}}}]}]
egress:
- to: [{podSelector: {}}]
- {to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}], ports: [{port: 53, protocol: UDP}]}
"""


def service(name, port, target, node_port=0, ready=()):
    spec = {"selector": {"app": name}, "type": "NodePort" if node_port else "ClusterIP"}
    made = core.Service(metadata={"namespace": "default", "name": name}, spec=spec)
    made.spec.ports.add(port=port, nodePort=node_port or None, targetPort={"intVal": target})
    listed = discovery.EndpointSlice(metadata=made.metadata, addressType="IPv4", ports=[{"port": target}])
    listed.metadata.labels["kubernetes.io/service-name"] = name
    for each in ready:
        listed.endpoints.add(addresses=[each.status.podIP], targetRef={"name": each.metadata.name})
    return made, listed


def objects():
    db = pod("default/db", "app=db", "10.1.2.5 fd00:2::5", "n2", sql=5432)
    web = [
        pod(f"default/web-{n}", f"app=web,track={track}", f"10.1.1.{n} fd00:1::{n}")
        for n, track in ((5, "stable"), (6, "stable"), (7, "canary"))
    ]
    on_host = pod("default/on-host", "app=web,track=stable", "192.0.2.1")
    on_host.spec.hostNetwork, on_host.status.hostIP = True, "192.0.2.1"
    on_host.metadata.labels["app"] = "agent"
    others = (pod("ops/monitor", "", "10.1.1.9"), pod("default/old-db", "app=db", "10.1.3.5", "n3"), on_host)
    return (
        *(node(1), node(2), node(3, "nft is missing"), namespace("ops"), db, *web, *others),
        pod("ops/vpn", "", "10.1.1.10"),
        *(
            *service("db", 5000, 5432, 30432, [db]),
            *service("web", 80, 8080, ready=web),
            *service("none", 1, 1),
        ),
        *(policy("default/db", DB), policy("default/web", WEB)),
    )


@pytest.fixture
async def ask():
    async with serving() as master:
        for obj in objects():
            await master.objects.create(obj)
            if isinstance(obj, core.Pod | core.Node):
                its = obj.metadata
                await master.objects.mutate(
                    kind_of(obj),
                    its.namespace,
                    its.name,
                    lambda fresh, obj=obj: fresh.status.CopyFrom(obj.status),
                    subresource="status",
                )
        yield lambda line: typed(f"--server {master.address} {PATIENT_COMMAND} can-reach {line}")


CASES = {
    "web-5 db sql": (
        "yes",
        "ingress[0] of policy db allows sql/TCP from pods with app=web,track=stable in default",
    ),
    "web-5 db 22": ("no", 'but the port is 22/TCP, and "sql" is 5432 there'),
    "ops/monitor default/pod/db 9187": ("no", "but the source is in ops, which has no label team"),
    "web-5 web-5 1": ("yes", "a pod always reaches itself"),
    "svc/web svc/web 80": ("no", "but the source has no label app.kubernetes.io/name"),
    "web-5 dns 53": ("yes", "the DNS server of its node, port 53/UDP"),
    "web-5 dns 53/tcp": ("no", "Egress:   dropped"),
    "web-5 203.0.113.1 443": ("no", "but 203.0.113.1 belongs to no pod, so only an ipBlock can match it"),
    "proxy svc/web 80": ("yes", "port 8080/TCP"),
    "vpn svc/web 80": ("no", "only if it names app.kubernetes.io/name=orchestra-vpn"),
    "vpn ops/monitor 80": ("yes", "a client of the VPN"),
    "vpn ops/monitor 80 -n ops": ("yes", "pod ops/vpn"),
    "node/n1 web-5 1": ("yes", "a node always reaches its own pods"),
    "on-host db 5432": ("no", "Pod default/on-host is in its node's network"),
    "198.51.100.200 10.1.2.5 5432": ("no", "but 198.51.100.200 is in the exception 198.51.100.128/25"),
    "198.51.100.1 node/n2 30432": ("yes", "port 30432 of node n2 and service default/db"),
    "198.51.100.1 192.0.2.1 30432": ("no", "the pod sees 10.1.1.1 of node n1 in place of the client"),
    "198.51.100.1 svc/db 5000": ("partly", "at another node"),
    "web-5 node/n2 30432": ("no", "Egress:   dropped"),
    "web-5 old-db 22": ("yes", "only because node n3 enforces no policy: nft is missing"),
    "web-5 svc/none 1": ("no", "has no ready endpoint"),
    "fd00:1::5 10.1.2.5 1": ("no", "no IP family in common"),
}
MISTAKES = {
    "a b": "three arguments",
    "web-5 db 0": "from 1 to 65535",
    "web-5 db 1/icmp": "TCP, UDP or SCTP",
    "web-5 db http": "it has sql/TCP",
    "web-5 svc/db 5432": "it has 5000/TCP",
    "10.0.0.0/8 db 1": "a single address",
    "web-9 db 1": "not found",
    "web-5 example.org 443": "host names are not looked up",
}


async def test_answers_and_mistakes(ask):
    for line, (answer, said) in CASES.items():
        code, out, err = await ask(line)
        print("$", line, "\n" + out + err)
        assert (code, out.partition("\n")[0], err) == (int(answer != "yes"), answer, ""), line
        assert said in out, line
    for line, said in MISTAKES.items():
        code, out, err = await ask(line)
        assert (bool(code), out, said in err) == (True, "", True), (line, err)


async def test_pods_that_differ_get_their_own_paragraph(ask):
    assert (await ask("svc/web svc/db 5000"))[1].splitlines() == [
        "partly",
        "",
        "From:     pod default/web-7",
        "To:       pod default/db, port 5432/TCP",
        "Through:  service default/db",
        "Egress:   passes: egress[0] of policy web allows every port to all pods in default",
        "Ingress:  dropped: policy db selects the destination, and no rule allows this",
        "            nearest: ingress[0] of policy db allows sql/TCP from pods with app=web,track=stable in default",
        "            but the source has track=canary",
        "",
        "From:     pod default/web-5, pod default/web-6",
        "To:       pod default/db, port 5432/TCP",
        "Through:  service default/db",
        "Egress:   passes: egress[0] of policy web allows every port to all pods in default",
        "Ingress:  passes: ingress[0] of policy db allows sql/TCP from pods with app=web,track=stable in default",
    ]
    dropped, passed = json.loads((await ask("svc/web svc/db 5000 -o json"))[1])["connections"]
    assert (dropped["sources"], dropped["allowed"], passed["allowed"]) == (["pod default/web-7"], False, True)
    assert dropped["ingress"]["nearestRule"] == {
        "policy": "default/db",
        "index": 0,
        "peer": "OtherLabels",
        "portMatches": True,
    }


async def test_a_user_of_one_namespace_learns_what_cannot_be_known(tmp_path):
    async with secure_master(tmp_path) as master:
        await master.good("create namespace ops")
        for where in ("default", "ops"):
            await master.good(f"create deployment db -n {where} --image db --replicas 0")
        await master.owner.create(policy("default/db", DB))
        await master.user("ada", "view")
        await master.good("create role reader -n ops --verb get,list --resource deployments,pods")
        await master.good("create rolebinding reader -n ops --role reader --user ada")
        for line, answer, said in (
            ("deploy/db deploy/db 1", "no", "made of the template"),
            ("proxy deploy/db 9187", "unknown", "labels of namespace kube-system"),
            ("ops/deploy/db 203.0.113.1 1", "unknown", "you may not list the policies of namespace ops"),
            ("198.51.100.200 deploy/db 5432", "no", "You may not list nodes"),
        ):
            _, out, err = await master.run(f"can-reach {line} --as ada")
            print(out)
            assert (out.partition("\n")[0], err, said in out) == (answer, "", True), out
