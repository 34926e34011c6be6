"""What is pushed, saved and loaded runs."""

import gzip
import random
import shutil
import subprocess

import pytest

from tests.conformance.place import pod
from tests.images import busybox, registry
from tests.needs import require
from tests.unit.features.registry.sources import folder, wheel

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.beyond]


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    with registry(tmp_path_factory.mktemp("hub")) as served:
        served.push("library/box:1", [busybox()], {"Cmd": ["cat", "/etc/os-release"]})
        yield served


@pytest.fixture(scope="module")
def agent_flags(tmp_path_factory):
    """The nodes' mirror is empty: what runs has come from the masters."""
    with registry(tmp_path_factory.mktemp("empty")) as served:
        yield [f"--registries={served.mirrors}"]


@pytest.fixture(autouse=True)
def laptop(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.chdir(tmp_path)


async def output_after(place, line, name="p"):
    """Runs the image that the command names last."""
    code, out, err = await place.try_to_type(line)
    assert code == 0, err
    return (
        await place.output(pod(name, {"name": "c", "image": out.split()[-1]}, restartPolicy="Never"))
    ).strip()


def skopeo(*words):
    require("skopeo")
    subprocess.run(["skopeo", "copy", "-q", "--src-tls-verify=false", *words], check=True)


async def test_a_folder_with_requirements(place, tmp_path):
    files = {"requirements.txt": "-f wheels\nwords", "data": random.Random(1).randbytes(2_000_000)}
    app = folder(tmp_path / "app", files | {"main.py": "import words; print(words.A)"})
    wheel(app / "wheels", "words", "A, B = 'one', 'two'")
    assert await output_after(place, "push app web:1") == "one"
    folder(app, {"main.py": "import words; print(words.B)"})
    assert " kB of 2 MB" in await place.type("push app web:1")
    assert "already have all 2 MB" in await place.type("push app web:2")
    assert await output_after(place, "push app other -q", "q") == "two"


async def test_a_wheel(place, tmp_path):
    wheel(tmp_path / "dist", "words", "A = 'one'")
    path = wheel(tmp_path / "dist", "tool", "import words\ndef main(): print(words.A)", requires="words")
    assert await output_after(place, f"push {path} tool") == "one"


async def test_a_binary(place):
    shutil.copyfile("/bin/uname", "uname")
    assert await output_after(place, "push uname binary") == "Linux"


async def test_a_base(place, hub, tmp_path):
    folder(tmp_path / "app", {"start.sh": "pwd; cat /etc/os-release"})
    line = f"push app based --base docker.io/box:1 --registries {hub.mirrors}"
    assert await output_after(place, line) == "/app\nID=test"


@pytest.mark.parametrize("form", ["docker-archive", "oci-archive", "oci"])
async def test_archives_of_other_tools(place, hub, form):
    skopeo(f"docker://{hub.address}/library/box:1", f"{form}:saved")
    assert await output_after(place, f"push saved {form}") == "ID=test"


async def test_a_loaded_name_with_a_host(place, hub, tmp_path):
    skopeo(f"docker://{hub.address}/library/box:1", "docker-archive:saved:r.test/a/b:1")
    folder(tmp_path, {"saved": gzip.compress((tmp_path / "saved").read_bytes(), 1)})
    assert (await place.type("image load saved")).endswith("write image: r-test/a/b:1\n")
    assert await output_after(place, "image load saved") == "ID=test"


async def test_save_and_load(place, hub):
    assert "from docker.io" in await place.type(f"image save box:1 -o a.tgz --registries {hub.mirrors}")
    assert await output_after(place, "image load a.tgz") == "ID=test"
    assert "from the masters" in await place.type(f"image save box:1 -o b.tar --registries {hub.mirrors}")
    skopeo("oci-archive:b.tar", "dir:one")
    skopeo("docker-archive:b.tar", "dir:other")


async def test_a_refusal_says_who_is_refused(place):
    code, _, err = await place.try_to_type("push /bin/true refused --as bob")
    assert (code, "403" in err, "bob" in err) == (1, True, True), err
