"""generic-device-plugin in a DaemonSet, and the OCI hooks of NVIDIA's container toolkit.

They take minutes to build, so only `./scripts/test --all` runs this file. Alone:

    ./scripts/install device-plugins && ./scripts/test tests/integration/agents/devices/real_plugins.py
"""

import asyncio
import json
import subprocess
from pathlib import Path

import pytest

from orchestra.objects.kinds import NODE, POD
from scripts.installer.programs import TOOLS
from tests.conformance.place import container, template
from tests.images import layer
from tests.integration.agents.devices.plugins import DENIED, app, job, node, restart_agent, write_spec
from tests.needs import needs, needs_root

PLUGIN = TOOLS / "device-plugins/generic-device-plugin"
HOOK = TOOLS / "device-plugins/nvidia-cdi-hook"
RESOURCE = "devic.es/disk"

pytestmark = [needs_root, needs("losetup", "cc")]


@pytest.fixture
def disk(tmp_path):
    """A block device that begins with the line "content"."""
    (tmp_path / "disk").write_bytes(b"content\n".ljust(4096, b"\0"))
    path = subprocess.check_output(["losetup", "--find", "--show", tmp_path / "disk"], text=True).strip()
    yield Path(path)
    subprocess.run(["losetup", "--detach", path], check=True)


def plugin_daemon_set(disk):
    """The plugin's own manifest, with one device."""
    device = {"name": "disk", "groups": [{"paths": [{"path": str(disk), "mountPath": "/dev/given"}]}]}
    paths = {"plugins": "/var/lib/kubelet/device-plugins", "dev": "/dev"}
    plugin = container(
        "/generic-device-plugin",
        f"--device={json.dumps(device)}",
        image="app:1",
        securityContext={"privileged": True},
        volumeMounts=[{"name": name, "mountPath": path} for name, path in paths.items()],
    )
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    spec = {
        "selector": {"matchLabels": {"app": "plugin"}},
        "template": template("plugin", plugin, volumes=volumes),
    }
    return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "plugin"}, "spec": spec}


async def until_allocatable(place, count):
    await place.until(
        NODE, "n1", lambda n1: getattr(n1.status.allocatable.get(RESOURCE), "string", "") == count
    )


async def test_a_real_plugin_hands_a_disk_to_one_pod(tmp_path, disk):
    limits = {"limits": {RESOURCE: 1}}
    async with node(tmp_path, [layer({"/generic-device-plugin": PLUGIN})]) as place:
        await place.create(plugin_daemon_set(disk))
        reader = app("head -1 /dev/given; exec sleep 1000", resources=limits)
        await place.create(job("owner", reader, restartPolicy="Always"))
        await place.log_until("owner", "content")

        make = f"mknod /dev/made b 7 {disk.name.removeprefix('loop')}"
        other = await place.output(
            job("other", app(f"exec 2>&1; ls /dev/given; {make} && head -1 /dev/made; true"))
        )
        assert "No such file" in other
        assert other.strip().endswith(DENIED)
        await place.create(job("second", app("head -1 /dev/given", resources=limits)))
        await place.unschedulable("second", f"Insufficient {RESOURCE}")

        # The plugin notices the restart by itself.
        await restart_agent(place)
        await until_allocatable(place, "0")
        await until_allocatable(place, "1")
        assert await place.type("exec owner -- head -1 /dev/given") == "content\n"

        await restart_agent(place, with_machine=True)
        await place.until(POD, "owner", lambda owner: owner.status.containerStatuses[0].restartCount == 1)
        await place.log_until("owner", "content")
        await place.delete(POD, "owner")
        await place.log_until("second", "content")


def nvidia_hook(*arguments):
    return {"hookName": "createContainer", "path": str(HOOK), "args": ["nvidia-cdi-hook", *arguments]}


async def test_nvidias_hooks_link_a_library_and_update_the_loaders_cache(tmp_path):
    """The spec has the form that `nvidia-ctk cdi generate` writes, with an empty library for the driver's."""
    library = tmp_path / "libcuda.so.550.1"
    build = ["cc", "-shared", "-Wl,-soname,libcuda.so.1", "-xc", "/dev/null", "-o", library]
    await asyncio.to_thread(subprocess.run, build, check=True)
    folder = "/usr/lib/driver"
    options = ["ro", "nosuid", "nodev", "rbind", "rprivate"]
    common_edits = {
        "env": ["NVIDIA_VISIBLE_DEVICES=void"],
        "mounts": [
            {"hostPath": str(library), "containerPath": f"{folder}/{library.name}", "options": options}
        ],
        "hooks": [
            nvidia_hook("create-symlinks", "--link", f"libcuda.so.1::{folder}/libcuda.so"),
            nvidia_hook("enable-cuda-compat", "--host-driver-version=550.1"),
            nvidia_hook("update-ldcache", "--folder", folder),
            nvidia_hook("disable-device-node-modification"),
        ],
    }
    async with node(tmp_path, [layer({"/etc/ld.so.conf": "include /etc/ld.so.conf.d/*.conf\n"})]) as place:
        gpu = {"deviceNodes": [{"path": "/dev/nvidia0", "hostPath": "/dev/zero"}]}
        write_spec("nvidia", "nvidia.com/gpu", {"all": gpu}, **common_edits)
        named = {"metadata": {"name": "nvidia"}, "handler": "nvidia"}
        await place.create({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", **named})
        script = f"realpath {folder}/libcuda.so; grep -c libcuda.so.1 /etc/ld.so.cache; ls /dev/nvidia0"
        for name, security in (
            ("plain", {}),
            ("restricted", {"runAsUser": 101, "readOnlyRootFilesystem": True}),
        ):
            manifest = job(name, app(script, securityContext=security), runtimeClassName="nvidia")
            resolved, cached, device = (await place.output(manifest)).splitlines()
            assert (resolved, device) == (f"{folder}/{library.name}", "/dev/nvidia0")
            assert int(cached)
