"""sig-node: whom a container runs as, what it may do, and which names it knows."""

import os
import stat
from pathlib import Path
from typing import Any

import pytest

from orchestra.objects.kinds import EVENT, POD
from tests.conformance.place import Place, is_over, message, pod, shell
from tests.needs import needs_root

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("node"),
    # Only root's agent can give these; CI is root.
    needs_root,
]


def once(script: str, *, context: Any = None, **spec: Any) -> Any:
    """A pod that runs a script to its end."""
    fields = {"securityContext": context} if context else {}
    return pod("p", shell(script, **fields), restartPolicy="Never", **spec)


async def test_read_only_root_filesystem(place: Place) -> None:
    """read-only root filesystem"""
    tries = (
        "for f in /file /tmp/file /etc/file; do echo x > $f && exit 1; done; echo x > /data/f && cat /data/f"
    )
    mount = {"name": "data", "mountPath": "/data"}
    manifest = pod(
        "p",
        shell(tries, securityContext={"readOnlyRootFilesystem": True}, volumeMounts=[mount]),
        restartPolicy="Never",
        volumes=[{"name": "data", "emptyDir": {}}],
    )
    assert (await place.output(manifest)).endswith("x\n")


@pytest.mark.beyond
async def test_writable_root_filesystem(place: Place) -> None:
    """What a container writes is its own: the node and the next run see nothing of it."""
    name = "/orchestra-written-by-a-container"
    script = f"test ! -e {name} && echo x > {name} && rm /etc/passwd && cat {name}"
    assert await place.output(once(script)) == "x\n"
    await place.delete(POD, "p")
    await place.gone(POD, "p")
    assert await place.output(once(script)) == "x\n"
    assert os.path.exists("/etc/passwd")
    assert not os.path.exists(name)


async def test_host_aliases(place: Place) -> None:
    """hostAliases"""
    aliases = [{"ip": "123.45.67.89", "hostnames": ["foo", "bar"]}]
    said = await place.output(once("cat /etc/hosts; getent hosts bar", hostAliases=aliases))
    assert "123.45.67.89\tfoo\tbar\n" in said
    assert said.split()[-3:] == ["123.45.67.89", "foo", "bar"]


async def test_managed_etc_hosts(place: Place) -> None:
    """managed /etc/hosts"""
    source = {"name": "hosts", "hostPath": {"path": "/etc/hosts", "type": "File"}}
    mount = {"name": "hosts", "mountPath": "/etc/hosts"}
    own = pod(
        "own",
        shell("cat /etc/hosts", name="managed"),
        shell("cat /etc/hosts", name="mounted", volumeMounts=[mount]),
        volumes=[source],
        restartPolicy="Never",
    )
    host = pod("host", shell("cat /etc/hosts"), hostNetwork=True, restartPolicy="Never")
    await place.create(own, host)
    for name in ("own", "host"):
        assert (await place.until(POD, name, is_over)).status.phase == "Succeeded"
    marker = "# Kubernetes-managed hosts file."
    assert marker in await place.log("own", "managed")
    assert marker not in await place.log("own", "mounted")
    assert marker not in await place.log("host")


async def test_run_as_user_65534(place: Place) -> None:
    """runAsUser 65534"""
    assert await place.output(once("id -u", context={"runAsUser": 65534})) == "65534\n"


@pytest.mark.beyond
async def test_run_as_user_0(place: Place) -> None:
    """runAsUser 0"""
    assert await place.output(once("id -u", context={"runAsUser": 0})) == "0\n"


async def test_run_as_user_and_group_of_the_container(place: Place) -> None:
    """runAsUser/Group container level"""
    context = {"runAsUser": 1001, "runAsGroup": 2002}
    said = await place.output(once("id -u; id -g", context=context, securityContext={"runAsUser": 1}))
    assert said == "1001\n2002\n"


async def test_run_as_user_and_group_of_the_pod(place: Place) -> None:
    """runAsUser/Group pod level"""
    context = {"runAsUser": 1001, "runAsGroup": 2002, "supplementalGroups": [3003], "fsGroup": 4004}
    said = await place.output(once("id -u; id -g; id -G", securityContext=context))
    assert said == "1001\n2002\n2002 3003 4004\n"


@pytest.mark.beyond
async def test_commands_inside_have_the_containers_user(place: Place) -> None:
    """A probe, a hook and an exec are the container's: so are their user and what they may not do."""
    said = "id -u; grep NoNewPrivs /proc/self/status; grep CapEff /proc/self/status"
    test = f'test "$({said})" = "$(cat /tmp/said)" && echo same > /tmp/probed'
    probe = {"exec": {"command": ["/bin/sh", "-c", test]}, "periodSeconds": 1, "timeoutSeconds": 60}
    script = f"({said}) > /tmp/said; until test -e /tmp/probed; do sleep 0.05; done; cat /tmp/said"
    manifest = pod(
        "p", shell(script, readinessProbe=probe, securityContext={"runAsUser": 1001}), restartPolicy="Never"
    )
    assert (await place.output(manifest)).split()[0] == "1001"


async def test_not_privileged(place: Place) -> None:
    """privileged=false"""
    script = "ip link add dummy0 type dummy 2>&1 || mount -t tmpfs none /mnt 2>&1 || echo refused"
    assert (await place.output(once(script, context={"privileged": False}))).endswith("refused\n")


@pytest.mark.beyond
async def test_privileged(place: Place) -> None:
    """A privileged container may do what root may, in its own mount namespace."""
    script = "mount -t tmpfs none /mnt && grep -c ' /mnt tmpfs' /proc/mounts"
    assert await place.output(once(script, context={"privileged": True})) == "1\n"


async def test_no_privilege_escalation(place: Place) -> None:
    """allowPrivilegeEscalation=false"""
    # What `su` and `sudo` do: a program that belongs to root and runs as its owner, whichever user starts it.
    script = "cp /usr/bin/id /id && chmod u+s /id && exec setpriv --reuid 1000 /id -u"
    tried = {
        name: shell(script, name=name, securityContext={"allowPrivilegeEscalation": name == "may"})
        for name in ("may", "may-not")
    }
    await place.create(pod("p", *tried.values(), restartPolicy="Never"))
    assert (await place.until(POD, "p", is_over)).status.phase == "Succeeded"
    assert (await place.log("p", "may"), await place.log("p", "may-not")) == ("0\n", "1000\n")


@pytest.mark.beyond
async def test_run_as_non_root_is_refused_to_root(place: Place) -> None:
    """A container that must not be root and would be is not started."""

    def refused(found: Any) -> bool:
        states = [status.state.waiting for status in found.status.containerStatuses]
        return any(state.reason == "CreateContainerConfigError" for state in states)

    context = {"runAsNonRoot": True}
    await place.create(once("true", securityContext=context))
    found = await place.until(POD, "p", refused)
    assert "runAsNonRoot" in found.status.containerStatuses[0].state.waiting.message


async def test_set_sysctl(place: Place) -> None:
    """set sysctl"""
    sysctls = [{"name": "kernel.shm_rmid_forced", "value": "1"}]
    script = "cat /proc/sys/kernel/shm_rmid_forced"
    assert await place.output(once(script, securityContext={"sysctls": sysctls})) == "1\n"
    assert Path("/proc/sys/kernel/shm_rmid_forced").read_text() == "0\n"


@pytest.mark.beyond
async def test_sysctl_that_the_node_does_not_give(place: Place) -> None:
    """A sysctl that would be the node's own is refused, and an event says so."""
    sysctls = [{"name": "kernel.msgmax", "value": "10000"}]
    async with place.watching(EVENT) as seen:
        await place.create(once("true", securityContext={"sysctls": sysctls}))
        said = await seen.until("ADDED", lambda event: event.reason == "SysctlForbidden")
    assert "kernel.msgmax" in said.message
    failed = await place.until(POD, "p", is_over)
    assert (failed.status.phase, failed.status.reason) == ("Failed", "SysctlForbidden")


@pytest.mark.beyond
async def test_devices(place: Place) -> None:
    """A device that an annotation names is there, and may be used by the container's user."""
    device = "/dev/orchestra-test"
    os.mknod(device, stat.S_IFCHR, os.makedev(1, 3))
    os.chmod(device, 0o660)
    os.chown(device, 0, 7007)
    try:
        manifest = once(f"echo x > {device} && ls {device}", context={"runAsUser": 1001})
        manifest["metadata"]["annotations"] = {"orchestra.dev/devices": device}
        assert await place.output(manifest) == f"{device}\n"
    finally:
        os.unlink(device)
    assert message(manifest)
