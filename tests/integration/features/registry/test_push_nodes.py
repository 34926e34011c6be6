"""Pushed folders on a node without namespaces, and Dockerfiles with the real builders."""

import os
import shutil
import tempfile

import pytest

from orchestra.features.registry.building.packages import LOCAL_PYTHON
from orchestra.images.oci import labels
from orchestra.objects.kinds import NODE, POD
from tests.conformance.place import Place, pod
from tests.integration.clusters import cluster_of
from tests.needs import needs, needs_root
from tests.unit.features.registry.sources import folder, wheel

MAIN = """
import os, sys, fast
print(fast.A, open("note").read(), open(sys.argv[1]).read(), sys.argv[2], os.listdir("data"))
open("note", "w").write("changed")
open("data/seen", "w").close()
"""
DOCKERFILE = """FROM scratch
COPY busybox /bin/busybox
COPY . /src
WORKDIR /src
CMD ["/bin/busybox", "ls"]
"""


@pytest.fixture(autouse=True)
def laptop(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/no-engine")
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def short_folder():
    """podman refuses a runroot of more than 50 characters."""
    with tempfile.TemporaryDirectory() as name:
        yield name


async def test_a_folder_runs_without_namespaces(tmp_path):
    async with cluster_of(1, agent_flags=["--runtime=host"]) as (cluster, client):
        place = Place(client, cluster, "default")
        python = (await place.get(NODE, "n1")).metadata.labels[labels.PYTHON]
        app = folder(
            tmp_path / "app", {"main.py": MAIN, "note": "fresh", "requirements.txt": "-f wheels\nfast"}
        )
        for each in {python, LOCAL_PYTHON, "3.8"}:
            tag = f"cp{each.replace('.', '')}"
            wheel(app / "wheels", "fast", f"A = '{each}'", tag=f"{tag}-{tag}-linux_{os.uname().machine}")
        assert f"with Python {python}" in await place.type(
            "push app app:1 -- python3 /app/main.py /app/note /app/url"
        )
        runs = {"name": "c", "image": "app:1", "volumeMounts": [{"name": "v", "mountPath": "/app/data"}]}
        volumes = [{"name": "v", "emptyDir": {}}]
        twice = pod(
            "p", runs, initContainers=[runs | {"name": "first"}], volumes=volumes, restartPolicy="Never"
        )
        assert await place.output(twice) == f"{python} fresh fresh /app/url ['seen']\n"

        # The node's labels are what push believes, and the node itself knows better.
        await place.patch(NODE, "n1", {"metadata": {"labels": {labels.PYTHON: "3.8"}}})
        await place.type("push app app:2")
        await place.create(pod("q", {"name": "c", "image": "app:2"}))
        await place.until(POD, "q", lambda found: "Run `orchestra push` again" in str(found.status))


@needs_root
@needs("buildah", "podman", "busybox")
async def test_a_dockerfile_is_built_by_the_builder_that_works(tmp_path, monkeypatch, short_folder):
    storage = f'[storage]\ndriver = "vfs"\ngraphroot = "{tmp_path}/graph"\nrunroot = "{short_folder}"'
    settings = f'[engine]\ntmp_dir = "{tmp_path}/podman"\nevents_logger = "none"\nlock_type = "file"'
    folder(tmp_path, {"storage.conf": storage, "containers.conf": settings})
    monkeypatch.setenv("CONTAINERS_STORAGE_CONF", str(tmp_path / "storage.conf"))
    monkeypatch.setenv("CONTAINERS_CONF", str(tmp_path / "containers.conf"))
    texts = {"Dockerfile": DOCKERFILE, ".dockerignore": "secret\nDockerfile"}
    app = folder(
        tmp_path / "app", {name: text.encode("utf-16") for name, text in texts.items()} | {"secret": ""}
    )
    shutil.copy(shutil.which("busybox"), app)
    async with cluster_of(1) as (cluster, client):
        place = Place(client, cluster, "default")
        await client.create(
            place.message(
                {
                    "apiVersion": "v1",
                    "kind": "Node",
                    "metadata": {"name": "other"},
                    "status": {"nodeInfo": {"architecture": "s390x"}},
                }
            )
        )
        for name, flag in (("podman", ""), ("buildah", "--builder=buildah")):
            code, out, err = await place.try_to_type(f"push app {name} {flag}")
            assert (code, f"{name} builds" in err, "COPY . /src" in err) == (0, True, True), err
            assert "linux/s390x, with what its Dockerfile says" in out
            assert (
                await place.output(pod(name, {"name": "c", "image": name}, restartPolicy="Never"))
                == "busybox\n"
            )

        folder(app, {"Dockerfile": "FROM scratch\nCOPY absent /"})
        code, _, err = await place.try_to_type("push app broken")
        assert (code, "absent" in err, "podman cannot build" in err) == (1, True, True), err
        monkeypatch.setenv("PATH", str(tmp_path))
        code, _, err = await place.try_to_type("push app none")
        assert (code, "install docker, podman or buildah, or add --builder=none" in err) == (1, True), err
