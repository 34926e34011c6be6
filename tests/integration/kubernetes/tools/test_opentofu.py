"""OpenTofu with the Kubernetes provider manages an application from its creation to its removal."""

import shutil
from pathlib import Path

import pytest

from orchestra.base.errors import NotFound
from scripts.installer.programs import TOOLS
from tests.needs import needs
from tests.waiting import until

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("tools"),
    needs("tofu", "terraform-provider-kubernetes"),
]

PLUGINS = TOOLS / "conda" / "terraform-provider-kubernetes" / "plugins"
NAMESPACE = "opentofu"
UPDATED = "-var=updated=true"
# What Orchestra adds to the application's objects. The provider must neither plan to remove nor lose it.
ADDED_ANNOTATIONS = (
    ("deployments", "idle", "orchestra.dev/asleep"),
    ("ingresses", "web", "orchestra.dev/certificate-status"),
    ("pods", "tool", "orchestra.dev/own-toleration"),
)


async def test_create_plan_update_and_destroy_across_the_loss_of_the_leader(cluster, tmp_path):
    async def tofu(command, *flags):
        return await cluster.run("tofu", command, "-no-color", "-input=false", *flags, cwd=tmp_path)

    async def has_added_annotations():
        for resource, name, key in ADDED_ANNOTATIONS:
            if key not in (await cluster.client.get(resource, NAMESPACE, name)).metadata.annotations:
                return False
        return True

    shutil.copy(Path(__file__).with_name("application.tf"), tmp_path)
    await tofu("init", f"-plugin-dir={PLUGINS}")
    assert "16 added, 0 changed, 0 destroyed" in await tofu("apply", "-auto-approve")
    await until(has_added_annotations)
    # With this flag, a plan that is not empty is a failure.
    await tofu("plan", "-detailed-exitcode")

    await cluster.kill_leader()
    assert "0 added, 12 changed, 0 destroyed" in await tofu("apply", "-auto-approve", UPDATED)
    await tofu("plan", "-detailed-exitcode", UPDATED)
    assert await has_added_annotations()
    account = await cluster.client.get("serviceaccounts", NAMESPACE, "web")
    assert [secret.name for secret in account.imagePullSecrets] == ["registry"]
    assert (await cluster.client.get("statefulsets", NAMESPACE, "database")).spec.minReadySeconds == 1
    assert (await cluster.client.get("deployments", NAMESPACE, "web")).status.readyReplicas == 2

    assert "16 destroyed" in await tofu("destroy", "-auto-approve", UPDATED)
    with pytest.raises(NotFound):
        await cluster.client.get("namespaces", "", NAMESPACE)
