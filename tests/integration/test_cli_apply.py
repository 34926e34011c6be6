"""Server-side apply through the command line and the client, against a real API server."""

import pytest
import yaml

from orchestra.base.errors import Conflict
from orchestra.pb import core, meta
from tests.integration.shell import Shell
from tests.integration.test_cli import WEB


async def test_server_side_apply(shell: Shell) -> None:
    path = shell.file("web.yaml", WEB)
    applied = "deployment.apps/web serverside-applied\nservice/web serverside-applied\n"
    await shell.good(f"apply -f {path}")
    assert await shell.good(f"apply --server-side -f {path}") == applied
    assert await shell.good(f"diff --server-side -f {path}") == ""

    await shell.good("scale deployment web --replicas=5")
    code, out, err = await shell(f"apply --server-side -f {path}")
    assert (code, out) == (1, "service/web serverside-applied\n")
    assert err.splitlines()[0] == (
        'error: Apply failed with 1 conflict: conflict with "orchestra-scale" with subresource "scale" '
        "using apps/v1: .spec.replicas"
    )
    code, out, _ = await shell(f"diff --server-side --force-conflicts -f {path}")
    assert (code, "-  replicas: 5\n+  replicas: 3\n" in out) == (1, True)
    assert await shell.good(f"apply --server-side --force-conflicts -f {path}") == applied

    part = shell.file(
        "part.yaml", "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {paused: true}}"
    )
    await shell.good(f"apply --server-side --field-manager=ci -f {part}")
    await shell.good("label deployment web a=b --field-manager=tags")
    assert "managedFields" not in await shell.good("get deployment web -o yaml")
    shown = yaml.safe_load(await shell.good("get deployment web -o yaml --show-managed-fields"))
    owners = {entry["manager"]: entry["fieldsV1"] for entry in shown["metadata"]["managedFields"]}
    assert (sorted(owners), owners["ci"]) == (["ci", "orchestra", "tags"], {"f:spec": {"f:paused": {}}})


async def test_a_program_applies_a_message(shell: Shell) -> None:
    client, metadata = shell.master.client, meta.ObjectMeta(name="settings")
    made = await client.server_apply(core.ConfigMap(metadata=metadata, data={"a": "1"}), field_manager="one")
    assert made == await client.get("configmaps", "default", "settings")
    other = core.ConfigMap(metadata=metadata, data={"a": "2"})
    with pytest.raises(Conflict) as refused:
        await client.server_apply(other)
    assert refused.value.violations == ((".data.a", 'conflict with "one"', "FieldManagerConflict"),)
    taken = await client.server_apply(other, force=True)
    assert [entry.manager for entry in taken.metadata.managedFields] == ["orchestra"]


async def test_without_validation_an_unknown_field_is_left_out(shell: Shell) -> None:
    path = shell.file("a.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, lables: {}}}")
    code, out, err = await shell(f"apply --server-side --validate=false -f {path}")
    assert (code, out, "unknown field" in err) == (0, "configmap/a serverside-applied\n", True)
