"""Containers with Docker options, on one node with real images."""

import asyncio
import json
import os
import signal
import socket

import pytest
import pytest_asyncio

from orchestra.base.errors import Invalid
from orchestra.objects.kinds import EVENT, POD
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.phases import RESTART_REQUESTED
from orchestra.objects.pods.readiness import health_condition
from orchestra_agent.runtime.launcher import clear_leftovers
from tests.conformance.claims import claim
from tests.conformance.place import Place, is_ready, pod, restarts, shell
from tests.images import Link, busybox, layer, registry
from tests.integration.clusters import cluster_of, write_init_programs
from tests.integration.machine import exists
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [needs_root, pytest.mark.asyncio(loop_scope="module")]

FILES = {"/srv": (0o750, 999), "/srv/seed": "seed\n", "/srv/etc": Link("/etc"), "/cache/seed": "cached\n"}
CONFIG = {
    "User": "redis:nginx",
    "Volumes": {"/cache": {}},
    "Entrypoint": ["false"],
    "Shell": ["env", "FROM=shell", "sh", "-c"],
    "Healthcheck": {"Test": ["CMD-SHELL", "cat /tmp/$FROM"], "Interval": 50_000_000, "Retries": 2},
}
DATA = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def place(tmp_path_factory):
    with registry(tmp_path_factory.mktemp("registry")) as images:
        images.push("library/app:1", [busybox(), layer(FILES)], CONFIG)
        flags = [f"--registries={images.mirrors}"]
        async with cluster_of(1, agent_flags=flags, keep=False) as (cluster, client):
            yield Place(client, cluster, "default")


def docker_pod(name, options, script, *, mounts=(), **spec):
    container = shell(script, image="app:1", volumeMounts=list(mounts))
    made = pod(name, container, **{"restartPolicy": "Never", "automountServiceAccountToken": False, **spec})
    made["metadata"]["annotations"] = {DOCKER_OPTIONS: json.dumps({"c": options})}
    return made


async def lines(place, manifest):
    return (await place.output(manifest)).splitlines()


def has_health(reason):
    return lambda found: getattr(health_condition(found, "c"), "reason", "") == reason


async def until_event(place, name, reason, text):
    def has_it(events):
        return any((e.involvedObject.name, e.reason) == (name, reason) and text in e.message for e in events)

    await place.until_all(EVENT, has_it)


def kill_machine(cluster, agent):
    """Also kills a spawner that an earlier agent has started, and that is no descendant of this one."""
    cluster.kill_machine(agent)
    clear_leftovers(cluster.data_dir / agent.name)


async def test_users_and_variables_are_dockers(place):
    script = "id -u; id -G; env | cut -d= -f1 | sort | xargs; ls /.dockerenv"
    of_image, named, missing = await asyncio.gather(
        lines(place, docker_pod("image-user", {}, script)),
        lines(place, docker_pod("named", {"user": "redis", "groupAdd": ["nginx", "7"]}, script)),
        place.create(docker_pod("missing", {"groupAdd": ["video"]}, script)),
    )
    assert of_image == ["999", "101", "HOME HOSTNAME PATH PWD SHLVL", "/.dockerenv"]
    assert named[:2] == ["999", "998 7 50 101"]
    await until_event(place, missing.metadata.name, "Failed", '/etc/group has no group "video"')
    non_root = {"runAsNonRoot": True}
    await place.create(docker_pod("root", {"user": "0"}, script, securityContext=non_root))
    await until_event(place, "root", "Failed", "runAsNonRoot and would run as root")


async def test_limits_mounts_and_devices(place):
    options = {
        "user": "root",
        "init": True,
        "ulimits": {"nofile": [100, 200], "core": [0, 0], "locks": [1, 1]},
        "sysctls": {"net.core.somaxconn": "77", "kernel.msgmax": "4321"},
        "domainname": "example.test",
        "shmSize": 1 << 20,
        "oomScoreAdj": 123,
        "pidsLimit": 50,
        "tmpfs": [{"target": "/srv"}, {"target": "/a/b", "size": 8192, "uid": 5, "options": ["exec", "ro"]}],
        "devices": [
            {"source": "/dev/zero", "target": "/dev/in/folder"},
            {"source": "/dev/full", "target": "/f"},
        ],
    }
    script = """
        echo $$$$; ulimit -Sn; ulimit -Hn; hostname -f
        cat /proc/sys/net/core/somaxconn /proc/sys/kernel/msgmax /proc/self/oom_score_adj
        cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null
        stat -c '%a %u' /srv /a/b; stat -c '%t:%T' /dev/in/folder /f
        awk '$2 ~ "^/(srv|a/b|dev/shm)$" { print $2, $4 }' /proc/mounts | sed 's/,inode64//' | sort
    """
    assert await lines(place, docker_pod("many", options, script)) == [
        "2", "100", "200", "many.example.test", "77", "4321", "123", "50", "750 0", "1777 5", "1:5", "1:7",
        "/a/b ro,nosuid,nodev,relatime,size=8k,uid=5",
        "/dev/shm rw,nosuid,nodev,noexec,relatime,size=1024k",
        "/srv rw,nosuid,nodev,noexec,relatime",
    ]  # fmt: skip
    await until_event(place, "many", "FieldIgnored", "locks is ignored")


async def test_init_has_the_containers_streams_and_forwards_signals(place):
    script = "trap 'echo stopped; exit 0' TERM; echo logged > /proc/1/fd/1; kill 1; sleep 1000 & wait"
    assert await lines(place, docker_pod("init", {"init": True}, script)) == ["logged", "stopped"]


@pytest.mark.exhaustive
async def test_init_with_a_terminal_a_missing_program_and_a_stop(place):
    script = "awk '{ print $1 == $5 && $5 == $8 }' /proc/$$$$/stat > /proc/1/fd/1; true"
    restricted = {"seccompProfile": {"type": "RuntimeDefault"}}
    made = docker_pod("terminal", {"init": True}, script, securityContext=restricted)
    made["spec"]["containers"][0].update(tty=True, stdin=True)
    assert await lines(place, made) == ["1"]
    made = docker_pod("no-program", {"init": True}, "")
    made["spec"]["containers"][0]["command"] = ["absent"]
    await place.create(made)
    await until_event(place, "no-program", "Failed", "absent")
    options = {"init": True, "healthcheck": {"test": ["NONE"]}}
    await place.create(docker_pod("signalled", options, "exec sleep 1000", terminationGracePeriodSeconds=999))
    await place.until(POD, "signalled", is_ready)
    await place.patch(POD, "signalled", {"metadata": {"annotations": {RESTART_REQUESTED: "1"}}})
    restarted = await place.until(POD, "signalled", lambda found: restarts(found) == 1)
    assert restarted.status.containerStatuses[0].lastState.terminated.exitCode == 143


@pytest.mark.exhaustive
@pytest.mark.parametrize("privileged", [False, True])
async def test_a_directory_gives_all_its_devices(place, privileged):
    options = {"devices": [{"source": "/dev/net"}, {"source": "/dev/net/", "target": "/srv/net"}]}
    made = docker_pod(f"folder-{privileged}".lower(), options, "stat -c %t:%T /dev/net/tun /srv/net/tun")
    made["spec"]["containers"][0]["securityContext"] = {"privileged": privileged}
    assert await lines(place, made) == ["a:c8", "a:c8"]


async def test_the_cgroup_allows_only_the_named_devices_and_permissions(place):
    # No driver has this number, so opening it fails with ENXIO if the cgroup allows that, and else with EPERM.
    script = """
        for n in 1 2; do mknod /dev/d$n c 4000 $n; done
        (: < /dev/d1; ) 2>&1 | grep -o '[^:]*$'; (: > /dev/d1; ) 2>&1 | grep -o '[^:]*$'
        (: < /dev/d2; ) 2>&1 | grep -o '[^:]*$'
    """
    options = {"user": "root", "deviceCgroupRules": ["c 4000:1 r"]}
    assert await lines(place, docker_pod("rules", options, script)) == [
        " No such device or address", " Operation not permitted", " Operation not permitted",
    ]  # fmt: skip
    await place.create(docker_pod("absent", {"devices": [{"source": "/dev/absent"}]}, "true"))
    await until_event(place, "absent", "Failed", "this node has no device at /dev/absent")


async def test_the_host_gateway_leads_to_the_node(place):
    with socket.create_server(("", 0)) as server:
        script = f"nc host.docker.internal {server.getsockname()[1]} && echo reached"
        options = {"hostGateway": ["host.docker.internal"]}
        server.settimeout(DEADLINE_SECONDS)
        said = asyncio.create_task(lines(place, docker_pod("gateway", options, script)))
        connection, _ = await asyncio.to_thread(server.accept)
        connection.close()
        assert await said == ["reached"]


async def test_only_an_empty_volume_gets_the_images_files(place):
    mounts = [{"name": "data", "mountPath": "/srv"}]
    script = "stat -c '%a %u' /srv; ls -A /srv | xargs; readlink /srv/etc; cat /srv/seed"
    await place.create(claim())
    first = await asyncio.gather(*(
        lines(place, docker_pod(name, {"populate": ["data"]}, script, mounts=mounts, volumes=[DATA]))
        for name in ("first", "twin")
    ))  # fmt: skip
    assert first == [["750 999", "etc seed", "/etc", "seed"]] * 2
    for name, script in (("change", "rm /srv/seed"), ("later", "ls -A /srv")):
        said = await lines(
            place, docker_pod(name, {"populate": ["data"]}, script, mounts=mounts, volumes=[DATA])
        )
    assert said == ["etc"]


@pytest.mark.exhaustive
async def test_a_pod_with_a_user_namespace_sees_the_same_owners(place):
    options = {
        "populate": ["data"],
        "tmpfs": [{"target": "/t", "uid": 5}],
        "devices": [{"source": "/dev/zero", "target": "/dev/z"}],
        "ulimits": {"nofile": [100, 200]},
    }
    script = "stat -c %u /srv /srv/seed /cache/seed /t /dev/z; ulimit -n"
    volumes = {
        "mounts": [{"name": "data", "mountPath": "/srv"}],
        "volumes": [{"name": "data", "emptyDir": {}}],
    }
    for name, init in (("mapped", False), ("mapped-init", True)):
        made = docker_pod(name, {**options, "init": init}, script, hostUsers=False, **volumes)
        assert await lines(place, made) == ["999", "0", "0", "5", "0", "100"]


async def test_health_and_files_through_restarts_of_the_container_the_agent_and_the_machine(place):
    script = "echo -n x | tee -a /tmp/runs >> /cache/seed; cat /tmp/runs /cache/seed; exec sleep 1000"
    options = {"user": "root", "ulimits": {"nofile": [300, 300]}}
    await place.create(docker_pod("kept", options, script, restartPolicy="Always"))
    unhealthy = await place.until(POD, "kept", has_health("Unhealthy"))
    assert not is_ready(unhealthy)
    assert "/tmp/shell" in health_condition(unhealthy, "c").message
    await until_event(place, "kept", "Unhealthy", "Health check failed: cat: can't open '/tmp/shell'")
    assert await place.type("exec kept -- sh -c 'touch /tmp/shell; ulimit -n'") == "300\n"
    assert is_ready(await place.until(POD, "kept", has_health("Healthy")))

    agent = place.cluster.agents["n1"]
    # After a reboot, the agent counts restarts from the status that it has saved.
    saved = place.cluster.data_dir / "n1/kept" / f"pod-{unhealthy.metadata.uid}"
    await until(lambda: saved.exists() and b"Running" in saved.read_bytes())
    kill_machine(place.cluster, agent)
    await place.cluster.restart(agent)
    await place.until(POD, "kept", lambda found: restarts(found) == 1 and is_ready(found))

    place.cluster.kill(agent)
    await place.cluster.restart(agent)
    await place.patch(POD, "kept", {"metadata": {"annotations": {RESTART_REQUESTED: "1"}}})
    restarted = await place.until(POD, "kept", lambda found: restarts(found) == 2 and is_ready(found))
    assert restarted.status.containerStatuses[0].lastState.terminated.reason == "Restarted"
    assert await place.type("exec kept -- cat /tmp/runs /cache/seed") == "xxxcached\nxxx"
    with pytest.raises(Invalid, match="may not be added, changed or removed"):
        await place.patch(POD, "kept", {"metadata": {"annotations": {DOCKER_OPTIONS: "{}"}}})
    await place.delete(POD, "kept")
    await place.gone(POD, "kept")
    assert not list((place.cluster.data_dir / "n1/pods").glob("default_kept_*"))


async def test_files_outlast_a_plain_reboot_of_one_of_two_nodes(tmp_path, monkeypatch):
    going = tmp_path / "going down"
    write_init_programs(going)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    script = "echo -n x | tee -a /tmp/runs >>/scratch/runs; exec sleep 1000"
    made = docker_pod(
        "kept",
        {"user": "root", "init": True},
        script,
        mounts=[{"name": "scratch", "mountPath": "/scratch"}],
        volumes=[{"name": "scratch", "emptyDir": {}}],
        restartPolicy="Always",
        nodeName="n1",
    )
    with registry(tmp_path) as images:
        images.push("library/app:1", [busybox()], {})
        async with cluster_of(2, agent_flags=[f"--registries={images.mirrors}"], keep=False) as (
            cluster,
            client,
        ):
            place = Place(client, cluster, "default")
            await place.create(made)
            await place.create(
                pod("evicted", shell("exec sleep 1000"), nodeName="n1", terminationGracePeriodSeconds=1)
            )
            await place.until(POD, "evicted", is_ready)
            await place.until(POD, "kept", is_ready)
            await place.type("exec kept -- sh -c 'until [ -s /scratch/runs ]; do sleep 0.1; done'")
            going.touch()
            agent = cluster.agents["n1"]
            os.kill(agent.pid, signal.SIGTERM)
            await place.gone(POD, "evicted")
            await place.until(POD, "kept", lambda found: not is_ready(found))
            await until(lambda: not exists(agent.pid))
            going.unlink()
            await cluster.restart(agent)
            await place.until(POD, "kept", lambda found: restarts(found) == 1 and is_ready(found))
            await until(lambda: place.type("exec kept -- cat /tmp/runs /scratch/runs"), "xxxx".__eq__)


async def test_a_pod_that_never_restarts_can_be_restarted_by_request(place):
    made = docker_pod("once", {"ignoreEntrypoint": True, "healthcheck": {"test": ["NONE"]}}, "")
    container = made["spec"]["containers"][0]
    container["args"] = [container.pop("command")[0], "-c", "exec sleep 1000"]
    await place.create(made)
    assert has_health("NoHealthCheck")(await place.until(POD, "once", is_ready))
    await place.patch(POD, "once", {"metadata": {"annotations": {f"{RESTART_REQUESTED}.c": "1"}}})
    await place.until(POD, "once", lambda found: restarts(found) == 1 and is_ready(found))


async def test_an_image_from_an_earlier_release_gets_its_health_check(place):
    await lines(place, docker_pod("pull", {}, "true"))
    agent = place.cluster.agents["n1"]
    place.cluster.kill(agent)
    await agent.watcher
    (usage_file,) = (place.cluster.data_dir / "n1/images/records").glob("*/use.json")
    usage = json.loads(usage_file.read_text())
    del usage["health_check"]
    usage_file.write_text(json.dumps(usage))
    await place.cluster.restart(agent)
    await place.create(docker_pod("old-image", {}, "exec sleep 1000"))
    await place.until(POD, "old-image", has_health("Unhealthy"))
