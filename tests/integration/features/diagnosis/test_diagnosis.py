"""`orchestra why` and `orchestra doctor` on a real node: from a host name to sockets and log lines."""

import json
import sys

from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.needs import needs_pod_network
from tests.waiting import until

SERVER = """
import socket, time
sockets = [socket.create_server(("127.0.0.1", 8001)), socket.create_server(("::", 8002), family=socket.AF_INET6),
           socket.create_server(("::", 8003), family=socket.AF_INET6, dualstack_ipv6=True)]
print("listening", flush=True)
time.sleep(1000)
"""


def site(name, app, target):
    backend = {"service": {"name": name, "port": {"number": 80}}}
    rule = {
        "host": f"{name}.test",
        "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]},
    }
    spec = {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": target}]}
    # With another controller's class, the node needs no proxy.
    ingress = {"ingressClassName": "other", "rules": [rule]}
    return [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec},
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "Ingress",
            "metadata": {"name": name},
            "spec": ingress,
        },
    ]


def pod(name, *command):
    spec = {"terminationGracePeriodSeconds": 0, "containers": [{"name": "main", "command": command}]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": spec,
    }


@needs_pod_network
async def test_from_a_host_to_the_sockets_and_the_last_lines(tmp_path):
    items = [
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "IngressClass",
            "metadata": {"name": "other"},
            "spec": {"controller": "example.org/other"},
        },
        pod("web", sys.executable, "-c", SERVER),
        pod("crash.test", "sh", "-c", "echo no database; exit 7"),
        *site("local", "web", 8001),
        *site("six", "web", 8002),
        *site("dual", "web", 8003),
        *site("closed", "web", 8004),
        *site("shop", "crash.test", 80),
    ]
    (tmp_path / "all.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    async with cluster_of(1) as (cluster, _):

        async def run(line):
            code, out, err = await typed(f"--server {cluster.server} {PATIENT_COMMAND} {line}")
            return f"{out}{err}exit {code}"

        async def said(line, *texts):
            return await until(lambda: run(line), lambda out: all(each in out for each in texts))

        await said(f"apply -f {tmp_path / 'all.json'}", "exit 0")
        await said("why closed.test", "That pod listens on 8003.", "| listening", "exit 3")
        assert (await run("why http://dual.test:80/x")).endswith("leads to 1 ready pod.\nexit 0")
        assert "only on 127.0.0.1," in await run("why local.test/x")
        assert "only on ::," in await run("why service/six")
        assert (await run("why none.test")).endswith('has the host "none.test"\nexit 1')

        crash = "exit code 7", "| no database"
        await said("why shop.test", "ingress/shop", "service/shop", *crash, "exit 3")
        # A pod's name wins over a host's.
        assert "SCORE" not in await said("why crash.test", "pod/crash.test runs on", *crash, "exit 3")
        await said("why ingress/shop -o json", '"no database"', '"state": "BAD"')
        await said("doctor", "pod/crash.test in default: ", *crash, "exit 1")

        await said("create namespace other", "exit 0")
        await said("create deployment blog -n other --image= -- sleep 1000", "exit 0")
        await said("why blog", "deployment/blog in other: It wants 1 pod, and 1 is ready.\n", "exit 0")
        await said("expose deploy/blog -n other --name=front --port=80 --selector=app=bolg", "exit 0")
        for name in ("blog", "other"):
            await said(f"why {name}", "service/front: Its selector `app=bolg`", "have `app=blog`", "exit 3")
        await said("why blog -n default", "not found", "exit 1")
        await said("why blgo", 'Did you mean "blog"?', "exit 1")

        await said("create role reader --verb=get,list --resource=pods,services,ingresses", "exit 0")
        await said("create rolebinding reader --role=reader --user=ada", "exit 0")
        for line in ("why shop.test", "doctor"):
            assert "no database" not in await said(f"{line} --as ada", "You may not read its log.")
        assert "no Ingress or route that you may list" in await run("why shop.test --as stranger")
