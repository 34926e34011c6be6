"""Pods get devices from device plugins and DRA drivers, directly or through CDI specs."""

import asyncio
import json
from functools import partial

import pytest
import pytest_asyncio

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.objects.kinds import NODE, POD, RESOURCE_CLAIM, RESOURCE_SLICE
from orchestra.objects.pods.isolation import CONFINED, cdi_devices_of
from orchestra.pb import core, kubelet_pods_pb2, pod_resources_pb2
from orchestra_agent.plugins.sockets import PluginConnection
from tests.conformance.place import is_over, is_running, names
from tests.integration.agents.devices.plugins import (
    ALLOWED,
    CDI_FOLDER,
    DENIED,
    MAJOR,
    DevicePlugin,
    DraDriver,
    app,
    job,
    kubelet_folder,
    node,
    restart_agent,
    until_event,
    write_spec,
)
from tests.integration.features.compose.site import Folder
from tests.needs import needs_root
from tests.waiting import until

pytestmark = [needs_root, pytest.mark.asyncio(loop_scope="module")]

SLEEP = "exec sleep 1000"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def place(tmp_path_factory):
    async with node(tmp_path_factory.mktemp("registry")) as made:
        yield made


def wanting(plugin, count, script, name="c", **fields):
    return app(script, name, resources={"limits": {plugin.resource: count}}, **fields)


async def until_counts(place, plugin, capacity, allocatable):
    def counts(status):
        return [
            getattr(each.get(plugin.resource), "string", "") for each in (status.capacity, status.allocatable)
        ]

    await place.until(NODE, "n1", lambda found: counts(found.status) == [str(capacity), str(allocatable)])


async def until_health(place, name, resource, *expected):
    """Waits until the pod's devices of one resource have these pairs of health and message."""

    def health(pod):
        statuses = (
            each for status in pod.status.containerStatuses for each in status.allocatedResourcesStatus
        )
        return {each.name: tuple((one.health, one.message) for one in each.resources) for each in statuses}

    await place.until(POD, name, lambda pod: health(pod) == {resource: expected})


async def pod_resources(place, name):
    async with PluginConnection(kubelet_folder(place) / "pod-resources/kubelet.sock") as connection:
        calls = stub(connection.channel, pod_resources_pb2.DESCRIPTOR.services_by_name["PodResourcesLister"])
        listed = await calls.List(pod_resources_pb2.ListPodResourcesRequest())
    return next(each for each in listed.pod_resources if each.name == name).containers[0]


async def test_only_its_pod_can_open_a_device(place, tmp_path):
    plugin = DevicePlugin("example.com/one", 2, tmp_path)
    async with plugin.running(place):
        await until_counts(place, plugin, 2, 2)
        script = f"echo $IDS; stat -c %a /dev/x/*; cat /dev/x/1; tee /dev/x/1; echo done; {SLEEP}"
        await place.create(job("owner", wanting(plugin, 1, f"exec 2>&1; {script}")))
        ids, mode, reading, writing, _ = (await place.log_until("owner", "done")).splitlines()
        assert (ids, mode) == ("1", "640")
        assert reading.endswith(ALLOWED)
        assert writing.endswith(DENIED)
        assert plugin.calls == [("allocate", "1"), ("pre-start", "1")]
        assert (await pod_resources(place, "owner")).devices[0].device_ids == ["1"]

        script = f"exec 2>&1; ls /dev/x; mknod /dev/made c {MAJOR} 1 && cat /dev/made; true"
        listed, reading = (await place.output(job("other", wanting(plugin, 1, script)))).splitlines()
        assert listed == "0"
        assert reading.endswith(DENIED)

        await place.create(job("greedy", wanting(plugin, 2, "true"), nodeName="n1"))
        status = (await place.until(POD, "greedy", is_over)).status
        assert status.reason == "UnexpectedAdmissionError"
        assert "unavailable for example.com/one. Requested: 2, Available: 1" in status.message

        plugin.answer = {"devices": [{"host_path": str(tmp_path), "container_path": "/dev/folder"}]}
        assert await place.output(job("folder", wanting(plugin, 1, "ls /dev/folder"))) == "0\n1\n"

        plugin.answer = {"mounts": [{"host_path": str(tmp_path / "1"), "container_path": "/mounted"}]}
        reading = await place.output(job("mounted", wanting(plugin, 1, "cat /mounted 2>&1; true")))
        assert reading.strip().endswith(DENIED)

        plugin.answer = {"error": "it is on fire"}
        await place.create(job("unlucky", wanting(plugin, 1, "true")))
        assert "it is on fire" in (await place.until(POD, "unlucky", is_over)).status.message

        plugin.set_health({"2": "Unhealthy"})
        await until_counts(place, plugin, 3, 2)
        await until_health(place, "owner", plugin.resource, ("Healthy", ""))
        plugin.set_health({"1": "Unhealthy"})
        await until_health(place, "owner", plugin.resource, ("Unhealthy", ""))
    await until_counts(place, plugin, 3, 0)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "fields", "spec"),
    [
        ("no-image", {"image": ""}, {}),
        ("privileged", {"securityContext": {"privileged": True}}, {}),
        ("user-namespace", {}, {"hostUsers": False}),
        ("shared-pids", {}, {"shareProcessNamespace": True}),
    ],
)
async def test_other_kinds_of_containers_get_devices(place, tmp_path, name, fields, spec):
    plugin = DevicePlugin(f"example.com/{name}", 1, tmp_path)
    write_spec(name, "example.com/kinds", {name: {"hooks": [hook("startContainer", "echo hook >/tmp/ran")]}})
    plugin.answer = {"cdi_devices": [{"name": f"example.com/kinds={name}"}]}
    async with plugin.running(place):
        container = {**wanting(plugin, 1, "cat /tmp/ran /dev/x/0 2>&1; true"), **fields}
        ran, opening = (await place.output(job(name, container, **spec))).splitlines()
    assert ran == "hook"
    assert opening.endswith(ALLOWED)


async def test_containers_reuse_the_devices_of_init_containers(place, tmp_path):
    plugin = DevicePlugin("example.com/reused", 3, tmp_path)
    init = [wanting(plugin, 2, "true", "init"), wanting(plugin, 1, SLEEP, "sidecar", restartPolicy="Always")]
    async with plugin.running_in_registry(place):
        await place.create(job("reuser", wanting(plugin, 2, "true"), initContainers=init))
        await place.until(POD, "reuser", is_over)
        (kubelet_folder(place) / "plugins_registry/device.sock").unlink()
        await until_counts(place, plugin, 3, 0)
    allocated = [call[1:] for call in plugin.calls if call[0] == "allocate"]
    assert allocated == [("2", "1"), ("2",), ("1", "0")]


@pytest.mark.parametrize("resource", ["Example.com/x", "cpu", "kubernetes.io/x"])
async def test_a_plugin_with_an_invalid_resource_is_refused(place, tmp_path, resource):
    with pytest.raises(CallError, match="is invalid"):
        async with DevicePlugin(resource, 0, tmp_path).running(place):
            pass


def hook(stage, script):
    return {"hookName": stage, "path": "/bin/sh", "args": ["sh", "-c", script], "env": ["PATH=/usr/bin:/bin"]}


async def test_a_cdi_spec_edits_the_container_and_runs_its_hooks(place, tmp_path):
    (tmp_path / "lib").write_text("library\n")
    states = tmp_path / "states"
    record = f"cat >>{states}; echo >>{states}"
    # Like NVIDIA's hooks, this finds the root through the bundle, and expects the mounts to be there.
    find_root = (
        f"bundle=$(tail -1 {states} | grep -o 'bundle[^,]*' | cut -d'\"' -f3); "
        "root=$(grep -o 'root\": [^}]*' $bundle/config.json | cut -d'\"' -f5)"
    )
    create = f"{record}; {find_root}; test -f $root/opt/lib || exit 1; cp $root/opt/lib $root/copied"
    create += f"; cp $bundle/config.json {tmp_path}"
    hooks = [
        hook(
            "createContainer", f"{create}; mkdir $root/m; mount -t tmpfs m $root/m; echo mounted >$root/m/f"
        ),
        hook("createRuntime", f"{record}; readlink /proc/self/ns/net >{tmp_path}/net"),
        hook("startContainer", "cat /etc/os-release >/tmp/started"),
        hook("poststart", record),
        hook("poststop", record),
    ]
    device = {
        "env": ["OWN=spec"],
        "deviceNodes": [{"path": "/dev/cdi", "type": "c", "major": MAJOR, "minor": 9, "fileMode": 0o600}],
        "mounts": [
            {"hostPath": str(tmp_path / "lib"), "containerPath": "/opt/lib", "options": ["ro", "bind"]}
        ],
        "additionalGids": [44],
    }
    failing = {"hooks": [hook("createContainer", "echo no driver; exit 3")]}
    write_spec("hooked", "example.com/hooked", {"good": device}, hooks=hooks)
    write_spec("failing", "example.com/failing", {"bad": failing})
    plugin = DevicePlugin("example.com/cdi", 1, tmp_path)
    plugin.answer = {"annotations": {"cdi.k8s.io/plugin": "example.com/hooked=good"}}
    script = (
        f"exec 2>&1; echo $OWN $IDS $$$$; id -G; cat /copied /m/f /tmp/started /dev/cdi; ls {tmp_path}; true"
    )
    env = [{"name": "OWN", "value": "pod"}, {"name": "IDS", "value": "pod"}]
    async with plugin.running(place):
        manifest = job("edited", wanting(plugin, 1, script, env=env, securityContext={"runAsUser": 101}))
        *lines, opening, listing = (await place.output(manifest)).splitlines()
        assert lines == ["spec pod 1", "101 44", "library", "mounted", "ID=test"]
        assert opening.endswith(ALLOWED)
        assert "No such file" in listing, "the node's files are still mounted"
        await until(lambda: "stopped" in states.read_text())
        statuses = [json.loads(line)["status"] for line in states.read_text().splitlines()]
        assert statuses == ["creating", "creating", "running", "stopped"]
        process = json.loads((tmp_path / "config.json").read_text())["process"]
        assert (process["args"][1:], process["env"]) == ([], ["OWN=spec"])

        plugin.answer = {"cdi_devices": [{"name": "example.com/failing=bad"}]}
        await place.create(job("hook-fails", wanting(plugin, 1, "true")))
        await until_event(
            place, "hook-fails", "Failed", "createContainer hook /bin/sh exited with 3: no driver"
        )

    annotated = job("annotated", app("echo [$OWN]", resources={"limits": {"example.com/none": 0}}))
    annotated["metadata"]["annotations"] = {"cdi.k8s.io/pod": "example.com/hooked=good"}
    assert await place.output(annotated) == "[]\n"


async def test_compose_services_share_a_cdi_device_without_a_plugin(place, tmp_path, monkeypatch):
    gpu = {
        "env": ["GPU=shared"],
        "deviceNodes": [{"path": "/dev/gpu", "type": "c", "major": MAJOR, "minor": 9}],
    }
    write_spec("amd", "amd.com/gpu", {"all": gpu})
    await place.until(NODE, "n1", lambda found: "amd.com/gpu=all" in cdi_devices_of(found))
    monkeypatch.setenv("ORCHESTRA_SERVER", place.cluster.server)
    folder = Folder(tmp_path / "gpus")
    probe = "image: 'app:1', command: [sh, -c, 'echo [$$GPU] $$(cat /dev/gpu 2>&1)']"
    folder.write(
        "compose.yaml",
        f"""
        services:
          first: {{{probe}, gpus: all}}
          second: {{{probe}, devices: [amd.com/gpu=all]}}
          third: {{{probe}}}
        """,
    )
    said = await folder.type("compose up")
    assert "warning" not in said.err
    first, second, third = sorted(line for line in said.out.splitlines() if "|" in line)
    for line in (first, second):
        assert "[shared]" in line
        assert line.endswith(ALLOWED)
    assert "[] cat: can't open '/dev/gpu': No such file" in third
    await folder.type("compose down")

    (CDI_FOLDER / "amd.json").unlink()
    await place.until(NODE, "n1", lambda found: "amd.com/gpu=all" not in cdi_devices_of(found))


async def test_nvidias_variable_selects_cdi_devices(place, tmp_path):
    named = {"metadata": {"name": "nvidia"}, "handler": "nvidia"}
    await place.create({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", **named})
    show = "echo [$GPUS]"
    await place.create(job("no-spec", app(show), runtimeClassName="nvidia"))
    await until_event(place, "no-spec", "Failed", "run: nvidia-ctk cdi generate")
    write_spec("nvidia", "nvidia.com/gpu", {name: {"env": [f"GPUS={name}"]} for name in ("all", "GPU-1")})
    plugin = DevicePlugin("nvidia.com/gpu", 1, tmp_path)
    plugin.answer = {"envs": {"NVIDIA_VISIBLE_DEVICES": "GPU-1"}}
    async with plugin.running(place):
        outputs = await asyncio.gather(
            place.output(job("plain", app(show))),
            place.output(job("with-class", app(show), runtimeClassName="nvidia")),
            place.output(job("allocated", wanting(plugin, 1, show), runtimeClassName="nvidia")),
        )
    assert outputs == ["[]\n", "[all]\n", "[GPU-1]\n"]


async def test_nvidias_variable_gives_no_devices_under_pod_security_and_none_of_other_vendors(place):
    named = {"metadata": {"name": "nvidia-cdi"}, "handler": "nvidia-cdi"}
    await place.create({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", **named})
    write_spec("management", "management.nvidia.com/gpu", {"all": {"env": ["TAKEN=1"]}})
    write_spec("foreign", "example.com/foreign", {"all": {"env": ["TAKEN=1"]}})

    def taking(name, kind):
        env = [{"name": "NVIDIA_VISIBLE_DEVICES", "value": f"{kind}=all"}]
        return job(name, app("echo [$TAKEN]", env=env), runtimeClassName="nvidia-cdi")

    await place.create(taking("foreign", "example.com/foreign"))
    await until_event(place, "foreign", "Failed", "may name only NVIDIA's GPUs")
    # Admission sets this annotation in a namespace that enforces the level.
    confined = taking("confined", "management.nvidia.com/gpu")
    confined["metadata"]["annotations"] = {CONFINED: "baseline"}
    assert await place.output(confined) == "[]\n"
    await until_event(place, "confined", "FieldIgnored", "enforces Pod Security")


async def allocated_claim(place, name):
    """Creates a claim with the requests `a` and `b`, and allocates it as a scheduler would."""
    requests = [{"name": each, "exactly": {"deviceClassName": "any"}} for each in "ab"]
    manifest = {"metadata": {"name": name}, "spec": {"devices": {"requests": requests}}}
    await place.create({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", **manifest})
    results = [{"request": each, "driver": DraDriver.name, "pool": "p", "device": each} for each in "ab"]
    await place.patch(
        RESOURCE_CLAIM, name, {"status": {"allocation": {"devices": {"results": results}}}}, "status"
    )


async def claiming(place, name, claim, script, request=""):
    """Creates a pod on the node, and reserves the claim for it."""
    container = app(script, resources={"claims": [{"name": "x", "request": request}]})
    claims = [{"name": "x", "resourceClaimName": claim}]
    made = await place.create(job(name, container, nodeName="n1", resourceClaims=claims))
    reserved = [{"resource": "pods", "name": name, "uid": made.metadata.uid}]
    await place.patch(RESOURCE_CLAIM, claim, {"status": {"reservedFor": reserved}}, "status")


async def test_a_shared_claim_is_prepared_once_and_unprepared_after_its_last_pod(place):
    driver = DraDriver()
    newer = DraDriver()
    await allocated_claim(place, "shared")
    show = "echo a=$DRA_a b=$DRA_b"
    await claiming(place, "first", "shared", f"{show}; {SLEEP}")
    await until_event(place, "first", "FailedPrepareDynamicResources", "dra.example.com is not registered")
    assert "dra.example.com is not registered" in (await place.try_to_type("why pod/first"))[1]
    # Nothing is prepared for a waiting pod, so it can be deleted without its driver.
    await claiming(place, "impatient", "shared", show)
    await until_event(place, "impatient", "FailedPrepareDynamicResources", "is not registered")
    await place.delete(POD, "impatient")
    await place.gone(POD, "impatient")
    async with driver.running(place):
        await place.log_until("first", "a=1 b=1")
        assert (await pod_resources(place, "first")).dynamic_resources[0].claim_name == "shared"
        await claiming(place, "second", "shared", show, request="b")
        await place.until(POD, "second", is_over)
        assert await place.log("second") == "a= b=1\n"
        async with newer.running(place, "second"):
            await place.delete(POD, "first")
            await place.gone(POD, "first")
    assert driver.calls == [("prepare", "shared")]
    assert newer.calls == [("unprepare", "shared")]


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
async def test_a_pods_status_has_the_health_that_its_driver_reports(place, version):
    driver = DraDriver()
    name = f"watched-{version}"
    await allocated_claim(place, name)
    async with driver.running(place, version=version):
        await claiming(place, name, name, SLEEP, request="b")
        await until_health(place, name, "claim:x/b", ("Unknown", ""))
        device = {"device_name": "b"}
        driver.reports.put_nowait({"device": device, "health": "UNHEALTHY", "message": "too hot"})
        await until_health(place, name, "claim:x/b", ("Unhealthy", "too hot"))
        if version == "v1":
            driver.reports.put_nowait(
                {"device": device, "health": "HEALTHY", "health_check_timeout_seconds": 1}
            )
            await until_health(place, name, "claim:x/b", ("Unknown", ""))
    await until_health(place, name, "claim:x/b", ("Unknown", ""))
    async with driver.running(place):
        await place.delete(POD, name)
        await place.gone(POD, name)


async def test_a_device_class_provides_an_extended_resource_also_after_a_reboot(place):
    resource = "example.com/classy"
    driver = DraDriver(request="container-0-request-0")
    pool = {"name": "classy", "generation": 1, "resourceSliceCount": 1}
    offered = {"driver": driver.name, "nodeName": "n1", "pool": pool, "devices": [{"name": "a"}]}
    for kind, spec in (("ResourceSlice", offered), ("DeviceClass", {"extendedResourceName": resource})):
        await place.create(
            {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": "classy"}, "spec": spec}
        )
    script = f"echo a=$DRA_a; {SLEEP}"
    containers = app(script, resources={"limits": {resource: 1}}), app(script, "other")
    async with driver.running(place):
        await place.create(job("classy", *containers, restartPolicy="Always"))
        running = await place.until(POD, "classy", is_running)
        name = running.status.extendedResourceClaimStatus.resourceClaimName
        assert (await pod_resources(place, "classy")).dynamic_resources[0].claim_name == name
        await restart_agent(place, with_machine=True)
        await until(lambda: driver.calls == [("prepare", name)] * 2)
        await until(partial(place.try_to_type, "logs classy -c c"), lambda said: said[1] == "a=1\n")
        await until(partial(place.try_to_type, "logs classy -c other"), lambda said: said[1] == "a=\n")
        await place.delete(POD, "classy")
        await place.gone(RESOURCE_CLAIM, name)
    assert driver.calls[-1] == ("unprepare", name)
    await place.delete(RESOURCE_SLICE, "classy")

    bypassing = app("true", resources={"limits": {"deviceclass.resource.kubernetes.io/classy": 1}})
    await place.create(job("bypassing", bypassing, nodeName="n1"))
    assert (await place.until(POD, "bypassing", is_over)).status.reason.startswith("OutOfdeviceclass")


async def test_a_pod_is_not_finished_before_its_claim_is_unprepared(place):
    driver = DraDriver()
    await allocated_claim(place, "stuck")
    async with driver.running(place, version="v1beta1"):
        await claiming(place, "stuck", "stuck", "echo up; until [ -e /tmp/end ]; do sleep 0.02; done")
        await place.log_until("stuck", "up")
        driver.error = "busy"
        await place.try_to_type("exec stuck -- touch /tmp/end")
        await until_event(place, "stuck", "FailedUnprepareDynamicResources", "ResourceClaim stuck: busy")
        assert (await place.get(POD, "stuck")).status.phase == "Running"
        driver.error = ""
        assert (await place.until(POD, "stuck", is_over)).status.phase == "Succeeded"


async def test_devices_survive_restarts_of_the_agent_and_the_machine(place, tmp_path):
    plugin = DevicePlugin("example.com/kept", 2, tmp_path)
    driver = DraDriver()
    await allocated_claim(place, "kept")
    await allocated_claim(place, "held")
    async with plugin.running(place), driver.running(place):
        await place.create(
            job("keeps", wanting(plugin, 1, f"echo has $IDS; {SLEEP}"), restartPolicy="Always")
        )
        await claiming(place, "ends", "kept", SLEEP)
        await place.log_until("keeps", "has 1")
        await place.until(POD, "ends", is_running)
        await claiming(place, "fails", "held", SLEEP)
        await place.until(POD, "fails", is_running)
        await restart_agent(place)
        assert not (kubelet_folder(place) / "device-plugins/kept.sock").exists()
    await place.create(job("next", wanting(plugin, 1, "echo $IDS"), nodeName="n1"))
    await until_event(place, "next", "FailedAllocateDevices", "example.com/kept has not listed its devices")
    async with plugin.running(place):
        await place.until(POD, "next", is_over)
        assert await place.log("next") == "0\n"
        await place.delete(POD, "next")

    await restart_agent(place, with_machine=True, meanwhile=place.delete(POD, "ends", grace_seconds=0))
    await until_event(place, "keeps", "FailedAllocateDevices", "has not listed its devices")
    await until_event(place, "fails", "FailedUnprepareDynamicResources", "is not registered")
    assert (await place.get(POD, "fails")).status.phase == "Running"
    plugin.calls.clear()
    driver.calls.clear()
    async with plugin.running(place), driver.running(place):
        await until(lambda: plugin.calls)
        await place.log_until("keeps", "has 1")
        assert (await place.until(POD, "fails", is_over)).status.phase == "Failed"
        await until(lambda: sorted(driver.calls) == [("unprepare", "held"), ("unprepare", "kept")])
    assert plugin.calls == [("pre-start", "1")]


@pytest.mark.exhaustive
async def test_the_slices_of_a_driver_that_is_gone_are_removed(place):
    for name, driver, node_name in (
        ("gone", DraDriver.name, "n1"),
        ("other", "a.io", "n1"),
        ("far", DraDriver.name, "n2"),
    ):
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        manifest = {
            "metadata": {"name": name},
            "spec": {"driver": driver, "nodeName": node_name, "pool": pool},
        }
        await place.create({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", **manifest})
    async with DraDriver().running(place):
        pass
    await place.gone(RESOURCE_SLICE, "gone", seconds=90)
    assert names(await place.all(RESOURCE_SLICE)) == {"other", "far"}


async def test_a_program_on_the_node_follows_its_pods(place):
    pb = kubelet_pods_pb2
    async with PluginConnection(kubelet_folder(place) / "pods-api/pods-api.sock") as connection:
        calls = stub(connection.channel, pb.DESCRIPTOR.services_by_name["Pods"])
        events = aiter(calls.WatchPods(pb.WatchPodsRequest()))

        async def expect(event_type, holds=lambda pod: pod.metadata.name == "followed"):
            async for event in events:
                if event.type == event_type and holds(core.Pod.FromString(event.pod)):
                    return
            pytest.fail("the watch has ended")

        await expect(pb.INITIAL_SYNC_COMPLETE, lambda pod: True)
        uid = (await place.create(job("followed", app(SLEEP)))).metadata.uid
        await expect(pb.ADDED)
        await place.until(POD, "followed", is_running)
        await place.patch(POD, "followed", {"metadata": {"labels": {"seen": "yes"}}})
        await expect(pb.MODIFIED, lambda pod: "seen" in pod.metadata.labels and is_running(pod))
        found = await calls.GetPod(pb.GetPodRequest(podUID=uid))
        listed = map(core.Pod.FromString, (await calls.ListPods(pb.ListPodsRequest())).pods)
        assert core.Pod.FromString(found.pod) in listed
        await place.client.delete(POD, place.namespace, "followed")
        await expect(pb.DELETED)
        with pytest.raises(CallError, match="not found"):
            await calls.GetPod(pb.GetPodRequest(podUID=uid))
