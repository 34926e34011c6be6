"""The command line and restores handle an object that is stored invalid, and make no new one."""

import json

import pytest

from orchestra.base.errors import Invalid
from orchestra.objects.codec import to_manifest
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.generic.lifecycle import prepare_create
from orchestra.objects.kinds import POD
from orchestra.objects.own_names import INVALID_TEMPLATE, RESTORER
from orchestra.objects.pods.admission.exemptions import EXEMPT_SETTINGS
from orchestra.objects.workloads.controller_revisions import revision_data
from orchestra.pb import apps
from tests.integration.access.secure_master import NO_CREDENTIALS, secure_master
from tests.unit.objects.test_verdicts import written
from tests.unit.store.invalid_objects import store_unchecked
from tests.waiting import until

BAD_ALIAS = "metadata: {namespace: shop}, spec: {template: {spec: {hostAliases: [{ip: 999.1.1.1}]}}}"


@pytest.fixture
async def master(tmp_path):
    async with secure_master(tmp_path / "master") as made:
        await made.good("create namespace shop")
        yield made


async def said(master, line):
    code, out, err = await master.run(f"-n shop {line}")
    assert code == 0, err
    return out + err


async def until_pod(master, image):
    def is_there(found):
        return any(
            (each.spec.containers[0].image, each.spec.hostAliases[0].ip) == image for each in found.items
        )

    await until(lambda: master.owner.list(POD, "shop"), is_there)


async def test_a_deployment_with_an_invalid_host_alias(master, tmp_path):
    file = tmp_path / "web.json"

    async def write(verb, image, ip="999.1.1.1"):
        manifest = written("Deployment", BAD_ALIAS)
        manifest.spec.template.spec.containers[0].image = image
        manifest.spec.template.spec.hostAliases[0].ip = ip
        file.write_text(json.dumps(to_manifest(manifest)))
        code, _, err = await master.run(f"{verb} -f {file}")
        assert "999." not in ip or "web.json:1: spec.template.spec.hostAliases[0].ip: Invalid value" in err
        return code

    assert await write("apply", "box:1") == 1
    stored = prepare_create(
        with_defaults(written("Deployment", BAD_ALIAS)), now_ns=1, uid="u", name_suffix=""
    )
    await store_unchecked(master.backend.store, stored)
    assert await write("apply", "box:2") == 0
    assert await write("replace", "box:3") == 0
    assert await write("apply", "box:3", "999.1.1.2") == 1
    # It would delete the Deployment, and then fail to create it.
    assert await write("replace --force", "box:3") == 1
    for line in (
        "scale deployment/x --replicas 2",
        "rollout restart deployment/x",
        "set image deployment/x c=box:4",
    ):
        await said(master, line)
    await until_pod(master, ("box:4", "999.1.1.1"))
    assert await write("apply", "box:5", "192.0.2.1") == 0
    await until(lambda: said(master, "get replicasets -o wide"), lambda text: "box:5" in text)
    await said(master, "rollout undo deployment/x")
    assert "999.1.1.1" in await said(master, "get deployment x -o yaml")

    assert (await master.run(f"snapshot save {tmp_path / 'backup'}"))[0] == 0
    await master.good("delete namespace shop")
    code, _, err = await master.run(f"snapshot restore-namespace {tmp_path / 'backup'} shop")
    assert code == 0, err
    await until_pod(master, ("box:4", "999.1.1.1"))


async def test_only_an_administrator_restores_an_invalid_object(master):
    editor = master.client(await master.user("ann", "admin"), field_manager=RESTORER)
    invalid = written("Deployment", BAD_ALIAS)
    invalid.metadata.namespace = "default"
    with pytest.raises(Invalid, match=r"999\.1\.1\.1"):
        await editor.create(invalid)


async def test_a_forged_revision_excuses_nothing(master):
    invalid = with_defaults(written("DaemonSet", BAD_ALIAS))
    owner = (await master.owner.create(written("DaemonSet", "metadata: {namespace: shop}"))).metadata
    forged = apps.ControllerRevision(metadata={"name": "forged", "namespace": "shop", "labels": {"a": "b"}})
    forged.metadata.ownerReferences.add(
        apiVersion="apps/v1", kind="DaemonSet", name="x", uid=owner.uid, controller=True
    )
    forged.data.CopyFrom(revision_data(invalid.spec.template))
    await master.owner.create(forged)
    await said(master, f"annotate controllerrevision forged {INVALID_TEMPLATE}-")
    with pytest.raises(Invalid, match=r"999\.1\.1\.1"):
        await master.owner.update(invalid)


async def test_only_a_restore_changes_exemptions(master):
    workload = written("Deployment", "metadata: {namespace: default}")
    workload.metadata.annotations[EXEMPT_SETTINGS] = "serviceAccountName=missing"
    editor = master.client(await master.user("ann", "admin"), field_manager=RESTORER)
    assert EXEMPT_SETTINGS not in (await editor.create(workload)).metadata.annotations
    await master.good("delete deployment x")
    await master.client(NO_CREDENTIALS, field_manager=RESTORER).create(workload)
    del workload.metadata.annotations[EXEMPT_SETTINGS]
    assert EXEMPT_SETTINGS in (await editor.update(workload)).metadata.annotations


@pytest.mark.parametrize(
    ("setting", "is_refused"),
    [
        ("hostAliases: [{ip: 999.1.1.1}]", False),
        ("preemptionPolicy: Never", False),
        ("serviceAccountName: missing", True),
    ],
)
async def test_why_reports_only_the_refusals_that_the_controller_gets(master, setting, is_refused):
    text = "metadata: {namespace: shop}, spec: {template: {spec: {" + setting + "}}}"
    stored = prepare_create(with_defaults(written("Deployment", text)), now_ns=1, uid="u", name_suffix="")
    stored.spec.replicas = 0
    if "preemptionPolicy" in setting:
        stored.metadata.annotations[EXEMPT_SETTINGS] = "preemptionPolicy=Never"
    await store_unchecked(master.backend.store, stored)
    _, out, err = await master.run("-n shop why deployment/x")
    assert "new pod" in out, err
    assert ("admission refuses" in out.lower()) is is_refused


async def test_why_excuses_no_pod_in_a_manifest(master, tmp_path):
    pod = written("Pod", "metadata: {namespace: shop}, spec: {serviceAccountName: missing}")
    (tmp_path / "pod.json").write_text(json.dumps(to_manifest(pod)))
    _, out, err = await master.run(f"why -f {tmp_path}/pod.json")
    assert 'serviceaccount "missing" not found' in " ".join(out.split()), err


async def test_why_takes_a_job_whose_namespace_is_missing_as_valid(master, tmp_path):
    (tmp_path / "job.json").write_text(json.dumps(to_manifest(written("Job", "metadata: {namespace: new}"))))
    _, out, err = await master.run(f"why -f {tmp_path}/job.json")
    assert "job/x" in out, err
