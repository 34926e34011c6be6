"""Fills a cluster of three masters and the node n1, stops it, and saves what it has stored."""

import asyncio
import contextlib
import json
import os
import re
import secrets
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import yaml

from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.runtime.local import LocalRuntime
from tests.released.group import (
    MASTERS,
    NODE_ON_LAN,
    RECORDED_IN,
    SERVER,
    WEBHOOK,
    connect_lan,
    provider_of,
    start_agent,
    start_master,
    until_masters_listen,
    webhook,
)
from tests.released.site import Site
from tests.serving_certificates import AUTHORITY, made
from tests.waiting import until

# `__main__.py` has mounted it.
_CODE = Path("/srv/orchestra")
_KINDS = (
    "namespaces,configmaps,secrets,serviceaccounts,services,deployments,replicasets,replicationcontrollers,"
    "statefulsets,daemonsets,controllerrevisions,jobs,cronjobs,pods,nodes,pvc,pv,pdb,quota,rolebindings,leases,"
    "priorityclasses,runtimeclasses,crd,widgets,ingresses,ingressclasses,gatewayclasses,gateways,httproutes,"
    "volumesnapshots,volumesnapshotclasses,volumesnapshotcontents"
)
# The only file of the image `box:1`, which uses the node's shell.
_RUN = """#!/bin/sh
test -f /data/first || echo "written once, at $(date +%s)" >/data/first
exec sleep infinity
"""
_VOLUME_SNAPSHOT = """
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: monday, namespace: shop}
spec: {source: {persistentVolumeClaimName: data-db-0}}
"""


class Recording:
    """The steps of one recording. `folder` is the release's folder."""

    def __init__(self, site: Site, folder: Path) -> None:
        self.site = site
        self.folder = folder

    async def type(self, line: str, save_as: str = "") -> str:
        """Runs a command of the release, and returns its output. `save_as` is a file in the release's folder."""
        print("orchestra", line, flush=True)
        output = await self.site.printed("-s", SERVER, *shlex.split(line), code=_CODE)
        if save_as:
            (self.folder / save_as).write_text(output)
        return output

    async def start_masters(self) -> None:
        for name in MASTERS:
            await start_master(self.site, name, _CODE)
        await until_masters_listen(self.site, *MASTERS)
        await self.site.until_done("get", "namespaces", "-s", SERVER, code=_CODE)

    async def run_shop(self) -> None:
        (RECORDED_IN / "box").mkdir()
        (RECORDED_IN / "box/run").write_text(_RUN)
        await self.type("push box box:1 -- sh run")
        manifest = (self.folder / "many.yaml").read_text()
        for number, cause in enumerate(("first", "change 2", "change 3"), 1):
            changed = manifest.replace('VERSION, value: "1"', f'VERSION, value: "{number}"')
            (RECORDED_IN / "many.yaml").write_text(
                changed.replace("change-cause: first", f"change-cause: {cause}")
            )
            await self.type("apply -f many.yaml")
            await self.type("rollout status -n shop deploy/front")
        await self.type(
            """patch -n shop wg/first --subresource=status --type=merge -p '{"status": {"phase": "Built"}}'"""
        )
        await self.type("rollout status -n shop sts/db")
        await self.type("exec -n shop db-0 -- cat /data/first", "volume.txt")
        (RECORDED_IN / "snapshot.yaml").write_text(_VOLUME_SNAPSHOT)
        await self.type("apply -f snapshot.yaml")
        await self.type("wait -n shop volumesnapshot/monday --for=jsonpath={.status.readyToUse}=true")

    async def add_certificates(self) -> None:
        own = made("shop.example.org", None, hosts=["shop.example.org"])
        (RECORDED_IN / "own.crt").write_bytes(own.pem)
        (RECORDED_IN / "own.key").write_bytes(own.with_key.removeprefix(own.pem))
        await self.type("create secret tls own-tls -n shop --cert own.crt --key own.key")
        roots = self.folder / "ingress-roots.pem"
        roots.write_text(own.pem.decode() + await self.type("certificate root"))
        for host in ("shop.example.org", "shop.home.arpa"):
            await self.site.until_answered(
                f"https://{host}/", "--cacert", roots, "--resolve", f"{host}:443:{NODE_ON_LAN}"
            )

    async def put_etcd_keys(self) -> None:
        await self.type("user create etcd --groups system:masters --certificate-dir etcd")
        tls = "--cacert=etcd/ca.crt", "--cert=etcd/client.crt", "--key=etcd/client.key"
        etcdctl = "etcdctl", f"--endpoints=https://{MASTERS['m1']}:2379", *tls
        for value in ("hello", "hello again"):
            await self.site.output_of(*etcdctl, "put", "greeting", value)
        lease = (await self.site.output_of(*etcdctl, "lease", "grant", "360000000")).split()[1]
        await self.site.output_of(*etcdctl, "put", "leased", "yes", f"--lease={lease}")

    async def add_user(self) -> None:
        await self.type("user create ada --groups dev", "user.yaml")
        without_contexts = self.site.config
        self.site.config = Path(shutil.copy(self.folder / "user.yaml", RECORDED_IN))
        await self.type("config kubeconfig --direct --kubeconfig direct.yaml")
        await self.type("config kubeconfig --kubeconfig plugin.yaml")
        self.site.config = without_contexts
        plugin = yaml.safe_load((RECORDED_IN / "plugin.yaml").read_text())["users"][0]["user"]["exec"]
        shutil.copyfile(plugin["args"][-1], self.folder / "kubeconfig-profile.json")
        shutil.copyfile(RECORDED_IN / "plugin.yaml", self.folder / "kubeconfig.yaml")
        shutil.copyfile(RECORDED_IN / "direct.yaml", self.folder / "kubeconfig-direct.yaml")

    async def run_compose_project(self) -> None:
        shutil.copytree(self.folder / "notes", RECORDED_IN / "notes")
        compose = "compose -f notes/compose.yaml"
        await self.type(f"{compose} up --wait")
        await self.type(
            f"{compose} exec -T store sh -c 'echo a page >/pages/page; echo an upload >/uploads/file'"
        )
        await self.site.until_answered(f"http://{NODE_ON_LAN}:8088/page")

    async def set_up_wireguard(self) -> None:
        await self.type("mesh encrypt all")
        await until((RECORDED_IN / "n1/mesh/keys.json").exists)
        await self.type("vpn add laptop --owner ada --dns none", "vpn.conf")

    async def enable_sign_in(self) -> None:
        (self.folder / "provider-authority.pem").write_bytes(made("Provider's CA", None, AUTHORITY).with_key)
        async with provider_of(self.site, self.folder) as provider:
            await self.type(f"sign-in enable {provider.enable_flags} --groups-prefix team:")

    async def set_exposure(self) -> None:
        await self.type("exposure private -n shop service/front")
        await self.type("exposure trust 203.0.113.0/24")
        await self.type("exposure route 192.168.84.0/24")

    async def add_notifications(self) -> None:
        async with webhook(self.site):
            await self.type(f"notify add {WEBHOOK}/alerts --name home")
            await self.type(f"notify heartbeat {WEBHOOK}/alive")
        await self.type("notify mute job -n ci --forever")

    async def enable_backups(self) -> None:
        password = RECORDED_IN / "backup-password"
        password.touch(0o600)
        password.write_text(secrets.token_hex(24) + "\n")
        await self.type(f"backup enable {RECORDED_IN}/backups --password-file={password}")
        await self.type("snapshot list backups --volumes")

    async def save_objects(self) -> None:
        await self.type(f"get {_KINDS} -A -o yaml", "objects.yaml")
        await self.type("rollout history -n shop deploy/front", "history.txt")
        await self.type("snapshot save backup.snapshot")
        for name in ("backup.snapshot", "backup.snapshot.keys"):
            shutil.copyfile(RECORDED_IN / name, self.folder / name)

    async def save_spawner_state(self) -> None:
        """Offers the spawner a next version that saves the state, and then declines to take over."""
        runtime = await LocalRuntime.connect(RECORDED_IN / "n1")
        assert runtime is not None
        saved = RECORDED_IN / "n1/spawner.json"
        with contextlib.suppress(RuntimeFailure):
            await runtime._client.call(
                "renew", program=["/bin/sh", "-c", f"cat /proc/self/fd/$1 >{saved}; exit 1"]
            )
        await runtime.close(stop=False)
        # The machine's own mounts, and the cgroup in which this program was started, are taken out.
        state = json.loads(
            re.sub(r"(/sys/fs/cgroup/\w+)/[^\"]*(/orchestra-\w+\")", r"\1\2", saved.read_text())
        )
        root = state["state"]["_forker"]["state"]["ground"]["state"]
        root["shown"] = [path for path in root["shown"] if path.startswith(("/etc/", "/srv"))]
        saved.unlink()
        (self.folder / "spawner.json").write_text(json.dumps(state, indent=1) + "\n")

    def archive(self, name: str, *paths: str) -> None:
        # The proxy's root file system has copies of the machine's files.
        options = "--exclude=*/haproxy.*/upper/*", "--warning=no-file-ignored"
        subprocess.run(["tar", *options, "-czf", self.folder / name, "-C", RECORDED_IN, *paths], check=True)


async def record(folder: Path) -> None:
    async with Site(RECORDED_IN) as site, Site(RECORDED_IN) as laptop:
        await connect_lan(site, laptop)
        recording = Recording(site, folder)
        await recording.start_masters()
        await start_agent(site, "n1", NODE_ON_LAN, 21000, _CODE)
        try:
            await site.until_done("wait", "node/n1", "--for=condition=Ready", "-s", SERVER, code=_CODE)
            await recording.run_shop()
            await recording.add_certificates()
            await recording.put_etcd_keys()
            await recording.add_user()
            await recording.run_compose_project()
            await recording.set_up_wireguard()
            await recording.enable_sign_in()
            await recording.set_exposure()
            await recording.add_notifications()
            await recording.enable_backups()
            await recording.save_objects()
            for name in ("n1", *MASTERS):
                await site.stop(name)
            await recording.save_spawner_state()
            recording.archive("masters.tar.gz", *MASTERS)
            recording.archive("agent.tar.gz", "n1")
            recording.archive("restic.tar.gz", "backups", "backup-password")
        finally:
            await site.stop_all()
            await site.printed("agent", "--name", "n1", "--data-dir", "n1", "--reset", code=_CODE)


if __name__ == "__main__":
    # The imports have read this path of the recording machine. The cluster's processes must not inherit it.
    del os.environ["ORCHESTRA_TOOLS"]
    asyncio.run(record(Path(sys.argv[1])))
