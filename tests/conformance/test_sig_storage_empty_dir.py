"""sig-storage: emptyDir, on disk and in memory."""

from typing import Any

import pytest

from tests.conformance.place import Manifest, Place, pod, shell
from tests.conformance.volumes import AT, mount
from tests.needs import needs_root

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("storage")]

MEMORY = {"medium": "Memory"}


def writer(script: str, source: Manifest, **spec: Any) -> Manifest:
    """A pod that runs a script in its emptyDir."""
    program = shell(f"cd {AT}; {script}", volumeMounts=[mount("v", AT)])
    return pod("p", program, restartPolicy="Never", volumes=[{"name": "v", "emptyDir": source}], **spec)


@pytest.mark.parametrize(
    ("who", "mode", "medium"),
    [
        pytest.param(who, mode, medium, id=f"emptyDir ({who},{mode},{medium})")
        for who in ("root", "non-root")
        for mode in ("0644", "0666", "0777")
        for medium in ("default", "tmpfs")
    ],
)
@needs_root
async def test_modes(place: Place, who: str, mode: str, medium: str) -> None:
    user = 0 if who == "root" else 1001
    script = f"echo content >file; chmod {mode} file; stat -c '%a %u' file; cat file; stat -f -c %T ."
    source = MEMORY if medium == "tmpfs" else {}
    said = await place.output(writer(script, source, securityContext={"runAsUser": user}))
    *written, system = said.splitlines()
    assert written == [f"{mode[1:]} {user}", "content"]
    assert (system == "tmpfs") == (medium == "tmpfs")


async def test_default_medium_mode(place: Place) -> None:
    """emptyDir default medium mode"""
    assert await place.output(writer("stat -c %A .", {})) == "drwxrwxrwx\n"


async def test_tmpfs_mode(place: Place) -> None:
    """emptyDir tmpfs mode"""
    said = await place.output(writer("stat -c %A .; stat -f -c %T .", MEMORY))
    assert said == "drwxrwxrwx\ntmpfs\n"


async def test_shared_between_containers(place: Place) -> None:
    """emptyDir shared between containers"""
    mounts = [mount("v", AT)]
    reader = shell(
        f"until cat {AT}/file 2>/dev/null; do sleep 0.02; done", name="reader", volumeMounts=mounts
    )
    author = shell(
        f"echo hello >{AT}/part; mv {AT}/part {AT}/file; exec sleep infinity",
        name="author",
        volumeMounts=mounts,
    )
    await place.create(pod("p", reader, author, volumes=[{"name": "v", "emptyDir": {}}]))
    assert await place.log_until("p", "hello", "reader")


@pytest.mark.beyond
async def test_size_limit(place: Place) -> None:
    """Not in the list: what is in memory is not more than its sizeLimit."""
    script = "head -c 3M /dev/zero >large 2>/dev/null; stat -c %s large"
    assert await place.output(writer(script, {**MEMORY, "sizeLimit": "2Mi"})) == f"{2 << 20}\n"


@pytest.mark.beyond
@needs_root
async def test_group(place: Place) -> None:
    """Not in the list: what is made in a volume belongs to the pod's fsGroup."""
    script = "stat -c '%A %g' .; mkdir -p in; echo x >in/file; stat -c %g in/file"
    context = {"fsGroup": 1001}
    assert await place.output(writer(script, {}, securityContext=context)) == "drwxrwsrwx 1001\n1001\n"
