"""`set`, `rollout` and `apply --wait` on a cluster."""

from pathlib import Path

import pytest

from orchestra.objects.kinds import POD, SERVICE
from tests.conformance.place import Manifest, Place, config_map, workload_manifest
from tests.conformance.test_sig_apps import STUCK
from tests.conformance.test_sig_cli import written

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("apps")]
KINDS = pytest.mark.parametrize("kind", ["DaemonSet", "StatefulSet"])


def workload(kind: str, *containers: Manifest) -> Manifest:
    made = workload_manifest(kind, "w", 2, *containers)
    made["metadata"]["annotations"] = {"kubernetes.io/change-cause": "first"}
    if kind == "DaemonSet":
        del made["spec"]["replicas"]
    return made


@KINDS
async def test_set_undo_and_restart(place: Place, tmp_path: Path, kind: str) -> None:
    it = f"{kind.lower()}/w"
    seen: list[str] = []

    async def rolled_out() -> list[list[str]]:
        """The variables of two pods that were not there before."""
        await place.type(f"rollout status {it} --timeout=120s")
        pods = await place.ready_pods("w", 2, but=seen)
        seen.extend(pod.metadata.uid for pod in pods)
        return [[each.value for each in pod.spec.containers[0].env] for pod in pods]

    await place.type(f"apply --wait -f {written(tmp_path, workload(kind))}")
    assert await rolled_out() == [[], []]
    assert "no rollout history" in (await place.try_to_type(f"rollout undo {it}"))[2]
    assert await place.type(f"set env {it} A=b") == f"{kind.lower()}.apps/w env updated\n"
    assert await rolled_out() == [["b"], ["b"]]
    assert await place.type(f"exec {it} -- printenv A") == "b\n"
    assert "running revision (2)" in (await place.try_to_type(f"rollout status {it} --revision=1"))[2]
    assert "A:" in await place.type(f"rollout history {it} --revision=2")
    await place.type(f"annotate {it} --overwrite kubernetes.io/change-cause=second")
    await place.type(f"rollout undo {it}")
    assert await rolled_out() == [[], []]
    assert (await place.type(f"rollout history {it}")).split()[-2:] == ["3", "first"]
    assert "skipped rollback" in await place.type(f"rollout undo {it} --to-revision=3")
    await place.type(f"rollout restart {it}")
    assert await rolled_out() == [[], []]
    assert "rollout pause is for deployments" in (await place.try_to_type(f"rollout pause {it}"))[2]


@KINDS
async def test_apply_gives_up_waiting(place: Place, tmp_path: Path, kind: str) -> None:
    path = written(tmp_path, workload(kind, STUCK))
    await place.type(f"apply -f {path}")
    await place.until_all(POD, bool)
    code, _, err = await place.try_to_type(f"apply -f {path} --wait --timeout=100ms")
    assert code == 1
    assert "w is not ready after 0.1 s" in err
    assert "pod/w-" in err


async def test_variables_from_other_objects(place: Place) -> None:
    await place.create(workload_manifest("Deployment", "w", 0), config_map("m", "plain"))
    await place.type("create secret generic s --from-literal=pass-word=hidden --from-literal=other=x")
    await place.type("set env deploy/w --from=configmap/m GONE=1")
    await place.type("set env deploy/w --from=secret/s --keys=pass-word --prefix=DB_ GONE-")
    await place.type("set env deploy/w TRIED=1 --dry-run=server")
    assert (await place.type("set env deploy/w --list")).splitlines() == [
        "# Deployment w, container c",
        "# VALUE from configmap m, key value",
        "# DB_PASS_WORD from secret s, key pass-word",
    ]
    assert (await place.type("set env deploy/w --list --resolve")).endswith("=plain\nDB_PASS_WORD=hidden\n")
    await place.type("set env deploy/w VALUE=own DB_PASS_WORD-")
    assert (await place.type("set env deploy/w --list")).endswith("container c\nVALUE=own\n")
    assert "unchanged" in await place.type("set env deploy/w VALUE=own")
    assert 'no key "nil"' in (await place.try_to_type("set env deploy/w --from=secret/s --keys=nil"))[2]


async def test_a_selector_is_replaced(place: Place) -> None:
    await place.type("create service clusterip s --tcp=80")
    await place.type("set selector svc/s colour=green")
    assert (await place.try_to_type("set selector svc/s colour=blue --resource-version=1"))[0] == 1
    assert (await place.get(SERVICE, "s")).spec.selector == {"colour": "green"}
