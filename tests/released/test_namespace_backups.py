"""One namespace is restored from a release's backup into a cluster of today."""

from pathlib import Path

import pytest

from tests.integration.access.secure_master import secure_master
from tests.released.stored import kinds, lost, objects, released_objects
from tests.released.versions import VERSIONS
from tests.variants import exhaustive_except
from tests.waiting import until


@pytest.mark.parametrize(
    "release", exhaustive_except(["0.5.0", VERSIONS[-1]], VERSIONS[VERSIONS.index("0.5.0") :]), indirect=True
)
async def test_a_namespace_returns_with_its_history(release: Path, tmp_path: Path) -> None:
    compared = ("ConfigMap", "CronJob", "Deployment", "HTTPRoute", "Ingress", "StatefulSet", "Widget")
    before = {
        key: {field: obj.get(field) for field in ("spec", "data") if field in obj}
        for key, obj in released_objects(release).items()
        if key[0] in compared or key == ("Secret", "shop", "door")
        if key[1] == "shop" and key[2] != "kube-root-ca.crt"
    }
    async with secure_master(tmp_path / "m1") as master:
        for key, obj in released_objects(release).items():
            if key[0] in ("PriorityClass", "RuntimeClass") and not key[2].startswith("system-"):
                await master.owner.create(obj | {"metadata": {"name": key[2]}})
        restore = f"snapshot restore-namespace {release}/backup.snapshot shop --allow-empty"
        code, _, err = await master.run(restore)
        assert code == 0, err
        assert list(lost(before, objects(await master.good(f"get {kinds(before)} -n shop -o yaml")))) == []
        (job,) = (await master.owner.list("jobs", "shop")).items
        assert job.status.HasField("completionTime")
        history = (release / "history.txt").read_text()
        await until(lambda: master.good("rollout history -n shop deploy/front"), history.__eq__)
