"""What the last release stores between a rollback and the next upgrade."""

from pathlib import Path

import pytest

from tests.released.group import etcd_of
from tests.released.site import ROOT, Site
from tests.released.versions import old_code
from tests.waiting import until

pytestmark = pytest.mark.exhaustive
SERVER = "--server=127.84.0.1:7170"
WORKLOAD = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec: {serviceAccountName: missing, containers: [{name: main, command: [sleep, "1000"]}]}
"""


@pytest.mark.parametrize("on_etcd", [False, True])
async def test_a_workload_from_a_rollback_still_gets_pods(tmp_path: Path, on_etcd: bool) -> None:
    async with Site(tmp_path) as site, etcd_of(site) as etcd:

        async def start(code: Path) -> None:
            await site.stop_all()
            words = "master", "--name=m1", "--listen=127.84.0.1:7170", "--data-dir=m1"
            await site.start("m1", *words, *([etcd] if on_etcd else []), code=code)
            await site.until_listening("127.84.0.1", 7170)

        async def create(name: str) -> None:
            (tmp_path / "app.yaml").write_text(WORKLOAD.replace("NAME", name))
            await site.until_done("apply", "-f", "app.yaml", SERVER)

        async def until_printed(text: str, *words: str) -> None:
            await until(lambda: site.printed(*words, SERVER), lambda printed: text in printed)

        await start(ROOT)
        await site.until_done("create", "configmap", "before", SERVER)
        await start(old_code())
        await create("old")
        await until_printed("old-", "get", "pods")

        await start(ROOT)
        await until_printed("serviceAccountName=missing", "get", "replicasets", "-o", "yaml")
        await create("new")
        await start(ROOT)
        await site.printed("delete", "pods", "--all", SERVER)
        await until_printed("old-", "get", "pods")
        assert "new-" not in await site.printed("get", "pods", SERVER)
