"""The table of planted faults. Each gets a namespace of its name, and its objects are called `app`."""

import base64
import os
import shutil
import sys
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from tests.unit.features.ingress.control.tls import pair
from tests.webhook_servers import hook, rule

SLEEP = "exec sleep 1000"


class Remedy(NamedTuple):
    """Runs the command of the problem's remedy that starts with these words."""

    start: str


class Fault(NamedTuple):
    """A step of `plant` or `repair` is a manifest, a command line, a `Remedy`, or a function of the site."""

    name: str
    plant: Sequence[dict | str | Callable]
    id: str
    # A pattern that the text of every place matches.
    cause: str
    repair: Sequence[dict | str | Callable | Remedy]
    # As TYPE/NAME. The default is the start of `id`, and "" is the cluster itself.
    subject: str | None = None
    is_warning: bool = False
    is_sent: bool = True
    remedy: str = ""


def made(kind, api="v1", name="app", **fields):
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **fields}


def pod_spec(script=SLEEP, pod=None, **container):
    main = {"name": "main", "command": ["sh", "-c", script], **container}
    place = {"kubernetes.io/hostname": "n1"}
    return {"terminationGracePeriodSeconds": 0, "nodeSelector": place, "containers": [main], **(pod or {})}


def app(script=SLEEP, kind="Deployment", pod=None, **container):
    template = {"metadata": {"labels": {"app": "app"}}, "spec": pod_spec(script, pod, **container)}
    return made(kind, "apps/v1", spec={"selector": {"matchLabels": {"app": "app"}}, "template": template})


def job_spec(script, **spec):
    return {"backoffLimit": 0, "template": {"spec": pod_spec(script, {"restartPolicy": "Never"})}, **spec}


def cron(script, seconds=3, **spec):
    spec |= {"schedule": f"@every {seconds}s", "jobTemplate": {"spec": job_spec(script)}}
    return made("CronJob", "batch/v1", spec=spec)


def server(host="0.0.0.0"):
    listen = f"import socket, time; s = socket.create_server(('{host}', 8080)); time.sleep(1000)"
    return app(command=[sys.executable, "-Sc", listen])


def service(target=8080, selects="app"):
    return made("Service", spec={"selector": {"app": selects}, "ports": [{"port": 80, "targetPort": target}]})


def ingress(host, port=80, has_tls=False, **spec):
    path = {
        "path": "/",
        "pathType": "Prefix",
        "backend": {"service": {"name": "app", "port": {"number": port}}},
    }
    spec |= {"rules": [{"host": host, "http": {"paths": [path]}}]}
    spec |= {"tls": [{"hosts": [host], "secretName": "app"}]} if has_tls else {}
    return made("Ingress", "networking.k8s.io/v1", spec=spec)


def certificate(host, days=1000):
    pems = pair(host, ends=datetime.now(UTC) + timedelta(days=days))
    data = {
        key: base64.b64encode(pem).decode() for key, pem in zip(("tls.crt", "tls.key"), pems, strict=True)
    }
    return made("Secret", type="kubernetes.io/tls", data=data)


def claim(**spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    return made("PersistentVolumeClaim", spec=spec)


def with_claim(script=SLEEP):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "app"}}]
    return app(script, pod={"volumes": volumes}, volumeMounts=[{"name": "data", "mountPath": "/mnt"}])


def from_key(kind):
    return app(env=[{"name": "A", "valueFrom": {f"{kind}KeyRef": {"name": "app", "key": "a"}}}])


def hungry(script):
    """`$0` takes more than the limit of 40Mi, but less than twice that."""
    eat = f"{sys.executable} -Sc 'b\"x\" * (44 << 20)'"
    return app(
        pod={"volumes": [{"name": "state", "emptyDir": {}}]},
        command=["sh", "-c", script.replace("$0", eat)],
        volumeMounts=[{"name": "state", "mountPath": "/mnt"}],
        resources={"limits": {"memory": "40Mi"}},
    )


def storage_class(disk):
    async def create(site):
        parameters = {"folder": str(site.disks / disk)}
        fields = {"provisioner": "orchestra.dev/local", "volumeBindingMode": "WaitForFirstConsumer"}
        await site.apply(
            "default", made("StorageClass", "storage.k8s.io/v1", disk, parameters=parameters, **fields)
        )

    return create


def fill(disk, percent):
    def write(site):
        usage = shutil.disk_usage(site.disks / disk)
        with (site.disks / disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, usage.free - usage.total * (100 - percent) // 100)

    return write


def empty(disk):
    return lambda site: (site.disks / disk / "filler").unlink()


def lose_volume(site):
    for folder in (site.disks / "lost").glob("pvc-*"):
        shutil.rmtree(folder)


def block_backups(site):
    site.backups.rename(site.backups.with_name("aside"))
    site.backups.write_text("in the way")


def unblock_backups(site):
    site.backups.unlink()
    site.backups.with_name("aside").rename(site.backups)


async def kill_follower(site):
    leader = await site.cluster.leader()
    # The browser visits the first master.
    _, *others = site.cluster.masters.values()
    site.dead_master = next(each for each in others if each is not leader)
    site.cluster.kill(site.dead_master)


APP = "deployment/app"
READY = "rollout status deployment/app"
CRON = "cronjob/app"
CLAIM = "persistentvolumeclaim/app"
WEBHOOK = made(
    "ValidatingWebhookConfiguration",
    "admissionregistration.k8s.io/v1",
    webhooks=[hook("h", rule("limitranges"))],
)
API_SERVICE = made(
    "APIService",
    "apiregistration.k8s.io/v1",
    "v1.example.org",
    spec={
        "group": "example.org",
        "version": "v1",
        "groupPriorityMinimum": 100,
        "versionPriority": 1,
        "insecureSkipTLSVerify": True,
        "service": {"namespace": "default", "name": "absent"},
    },
)
INIT = {"initContainers": [{"name": "setup", "command": ["sh", "-c", "exit 5"]}]}
SETTINGS = {"volumes": [{"name": "settings", "configMap": {"name": "app"}}]}

# The faults of one list exist at the same time. One of the cluster is a problem for every namespace.
WAVES = {
    "workloads": [
        Fault("crash", [app("exit 3")], APP, "exit code 3", [app()]),
        Fault("no-program", [app(command=["/absent"])], APP, "cannot be started", [app()]),
        Fault("ends-at-once", [app("true")], APP, "ends at once without an error", [app()]),
        Fault("split-script", [app(command=["sh", "-c", "sleep", "9"])], APP, "only the first item", [app()]),
        Fault("init", [app(pod=INIT)], APP, "exit code 5", [app(pod={"initContainers": []})]),
        Fault("bytes", [app(resources={"limits": {"memory": "512"}})], APP, "only 512 bytes", ["delete deploy app"]),
        Fault("cores", [app(resources={"requests": {"cpu": "500"}})], APP, "500m", [Remedy("set resources")]),
        Fault(
            "no-node", [app(pod={"nodeSelector": {"disk": "ssd"}})], APP, "(?i)selector|disk=ssd",
            ["label node n2 disk=ssd"],
        ),
        Fault("no-secret", [from_key("secret")], APP, '(?i)secret "app" not found', [made("Secret", stringData={"a": "b"})]),
        Fault(
            "no-key", [made("ConfigMap", data={"b": "c"}), from_key("configMap")], APP, "key a ",
            [made("ConfigMap", data={"a": "c"})],
        ),
        Fault(
            "no-settings", [app(pod=SETTINGS, volumeMounts=[{"name": "settings", "mountPath": "/mnt"}])], APP,
            '(?i)configmap "app" not found', [made("ConfigMap")],
        ),
        Fault(
            "no-image", [app(image="absent:1", imagePullPolicy="Never")], APP, "absent:1 cannot be fetched",
            ["delete deploy app"], remedy="set image deployment/app main=IMAGE",
        ),
        Fault(
            "quota", [made("ResourceQuota", spec={"hard": {"pods": "0"}}), app()], APP, "(?i)exceeded quota",
            ["delete quota app", "rollout restart deployment/app"],
        ),
        Fault("stateful", [app("exit 4", "StatefulSet")], "statefulset/app", "exit code 4", ["delete sts app"]),
        Fault("daemon", [app("kill -SEGV $$$$", "DaemonSet")], "daemonset/app", "SIGSEGV", [app(kind="DaemonSet")]),
        Fault("oom-loop", [hungry(f"$0 && {SLEEP}")], APP, "limit of 40Mi", [Remedy("set resources")]),
        Fault(
            "oom-once", [hungry(f"[ -e /mnt/ran ] || {{ touch /mnt/ran; $0 || exit; }}; {SLEEP}")], f"{APP}/oom",
            "limit of 40Mi", [Remedy("set resources")], is_warning=True,
        ),
    ],
    "jobs and data": [
        Fault("job", [made("Job", "batch/v1", spec=job_spec("exit 6"))], "job/app", "exit code 6", ["delete job app"]),
        Fault(
            "deadline", [made("Job", "batch/v1", spec=job_spec(SLEEP, activeDeadlineSeconds=1))], "job/app",
            "(?i)deadline", ["delete job app"],
        ),
        Fault(
            "pod", [made("Pod", spec=pod_spec("exit 7", {"restartPolicy": "Never"}))], "pod/app", "exit code 7",
            ["delete pod app"],
        ),
        Fault("cron-fails", [cron("exit 8")], CRON, "last run has failed", [cron("true")]),
        Fault(
            "cron-hangs", [cron(SLEEP, 1, concurrencyPolicy="Forbid")], CRON, "run does not end",
            [cron("true", concurrencyPolicy="Forbid"), "delete jobs --all"],
        ),
        Fault("cron-replaced", [cron(SLEEP, concurrencyPolicy="Replace")], CRON, "has not succeeded", [cron("true"), "delete jobs --all"]),
        Fault(
            # The failed Job exists for a moment.
            "cron-forgets", [cron("exit 9", failedJobsHistoryLimit=0)], CRON, "has (not|never) succeeded", [cron("true")],
        ),
        Fault(
            "cron-refused", [made("ResourceQuota", spec={"hard": {"pods": "0"}}), cron("true", concurrencyPolicy="Forbid")],
            CRON, "run gets no pod|exceeded quota", ["delete quota app", "delete jobs --all"],
        ),
        Fault("no-claim", [with_claim()], APP, "(?i)claim.*(not found|not exist)", [claim()]),
        Fault(
            "deleted-claim", [claim(), with_claim(), READY, "delete pvc app --wait=false"],
            "data/deleted-claim/app/deleted", "its data is erased when", [Remedy("volume undelete")], CLAIM,
        ),
        Fault(
            "lost-volume",
            [storage_class("lost"), claim(storageClassName="lost"), with_claim(), READY, lose_volume],
            "data/lost-volume/app", "lacks its data", [Remedy("volume start-empty")], CLAIM,
            remedy="backup restore.*start-empty",
        ),
        Fault(
            "filling-disk", [storage_class("filling"), fill("filling", 93)], "node/n1/disk*/filling", "filling up",
            [empty("filling")], is_warning=True,
        ),
        Fault(
            "cordon", ["cordon n3"], "node/cordoned", "is cordoned", [Remedy("uncordon")], "node/n3",
            is_warning=True, is_sent=False,
        ),
        Fault(
            "out-of-service", ["taint node n2 node.kubernetes.io/out-of-service:NoExecute"], "node/out-of-service",
            "still marked as out of service", [Remedy("taint")], "node/n2", is_warning=True,
        ),
    ],
    "routes": [
        Fault("selector", [server(), service(selects="ap")], "service/app", "selector `?app=ap", [service()]),
        Fault("target-port", [server(), service(9000)], "service/app", "That pod listens on 8080", [service()]),
        Fault("port-name", [server(), service("web")], "service/app", 'targetPort "web"', [service()]),
        Fault("loopback", [server("127.0.0.1"), service()], "service/app", "only on 127.0.0.1", [server()]),
        Fault("no-service", [ingress("a.test")], "ingress/app", "does not exist", [server(), service()]),
        Fault("no-port", [server(), service(), ingress("b.test", 81)], "ingress/app", "no TCP port 81", [ingress("b.test")]),
        Fault(
            "no-certificate", [server(), service(), ingress("c.test", has_tls=True)], "ingress/app",
            'Secret "app" does not exist', [certificate("c.test")],
        ),
        Fault(
            "expired", [server(), service(), certificate("d.test", -1), ingress("d.test", has_tls=True)],
            "ingress/app", "has expired", [certificate("d.test")],
        ),
        Fault(
            "expiring", [server(), service(), certificate("e.test", 3), ingress("e.test", has_tls=True)],
            "ingress/app/certificate", "expires in", [certificate("e.test")], is_warning=True,
        ),
        Fault(
            "other-class", [server(), service(), ingress("f.test", ingressClassName="absent")], "ingress/app",
            'no IngressClass "absent"', [ingress("f.test", ingressClassName="orchestra")], is_warning=True,
        ),
        Fault(
            "api-service", [API_SERVICE], "apiservice/v1.example.org", "is not available",
            [Remedy("delete apiservice")], is_warning=True,
        ),
    ],
    "nodes": [
        Fault(
            "full-disk",
            [storage_class("full"), claim(storageClassName="full"),
             with_claim(f"head -c 3145728 /dev/zero >/mnt/a; {SLEEP}"), READY, "exec deploy/app -- sh -c "
             "'until [ $(wc -c </mnt/a) = 3145728 ]; do sleep 0.1; done'", fill("full", 100)],
            "node/n1/disk*/full", r"is full.*full-disk/app \(3Mi\)", [empty("full")],
        ),
        Fault("webhook", [WEBHOOK], "validatingwebhookconfiguration/app/*", "default/hooks does not exist", [Remedy("patch"), "delete validatingwebhookconfiguration app"]),
        Fault(
            "node", [lambda site: site.cluster.kill_machine(site.cluster.agents["n3"])], "node/n3", "is not ready",
            [lambda site: site.cluster.restart(site.cluster.agents["n3"])],
        ),
    ],
    "masters": [
        Fault(
            "backups", ["backup now", block_backups, "!backup now"], "backups/missed", "Not a directory",
            [unblock_backups, Remedy("backup now")], "",
        ),
        Fault(
            "master", [kill_follower], "master/m?", "does not answer",
            [lambda site: site.cluster.restart(site.dead_master)], "",
        ),
    ],
}  # fmt: skip
