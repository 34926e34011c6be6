"""`orchestra delete` warns that the pods of a Node at a cut-off site may still run."""

import io

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.cli.main import run
from orchestra.objects.pods.readiness import SITE_CUT_OFF
from orchestra.pb import core
from tests.contract.apis.grpc_api import grpc_api
from tests.memory_store import MemoryStore


@pytest.mark.parametrize(("reason", "warns"), [(SITE_CUT_OFF, True), ("NodeStatusUnknown", False)])
async def test_only_a_node_at_a_cut_off_site_gets_the_warning(tmp_path, monkeypatch, reason, warns):
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config"))
    objects = ObjectStore(MemoryStore(), clock=SystemClock())
    condition = {"type": "Ready", "status": "Unknown", "reason": reason}
    await objects.create(core.Node(metadata={"name": "pi"}, status={"conditions": [condition]}))
    out = io.StringIO()
    err = io.StringIO()
    async with grpc_api(objects) as client:
        assert await run(["--server", client.target, "delete", "node", "pi"], out=out, err=err) == 0
    assert out.getvalue() == 'node "pi" deleted\n'
    assert err.getvalue().startswith("Warning: the site of node pi is cut off") == warns
