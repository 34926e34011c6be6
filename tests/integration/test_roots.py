"""Each kind of root file system: as root and as an ordinary user, with overlayfs and without."""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.images import busybox, layer
from tests.needs import needs_root

pytestmark = needs_root

AS_NOBODY = (sys.executable, str(Path(__file__).parent / "network/as_nobody.py"))
# Starts a container as the spawner does, but can do without an overlayfs that the kernel has.
PROGRAM = """
import os, sys
from orchestra_agent.runtime.spawner.containers import child
from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.isolation import namespaces
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs

base, overlay, directory, script = sys.argv[1:]
here = os.getcwd()
namespaces.enter_own()
node = NodeRootfs.make(here + "/data", ())
node.prepare_images()
assert node.image_options
if overlay == "no":
    node.image_options = node.overlay_options = ""
pod = PodRootfs.make(node, "p", {"/etc/hostname": "of-the-pod\\n"})
os.dup2(os.open("/", os.O_PATH), 99)
config = dict(
    defaults.blank_config(), container="p/c/1", base=base, layers=[here + "/image"], scratch=here + "/data", cgroup_files=(),
    shown=("/bin", "/lib", "/lib64", "/usr"), cwd=directory, argv=["sh", "-ec", script], env={"PATH": "/bin:/usr/bin"},
)
shared = namespaces.make_shared({"hostname": "p", "host_names": False, "host_ipc": False, "own_network": False, "sysctls": {}}, namespaces.SpareNamespaces())
child.run(
    config, tag=1, namespaces=shared, node=node, pod=pod, mount_namespace=-1,
    stdio=(0, 1, 2), status_fd=os.open("status", os.O_WRONLY | os.O_CREAT), begin=child.rootfs.stage,
)
"""


@pytest.fixture
def start(tmp_path):
    (tmp_path / "image").mkdir()
    for each in (busybox(), layer({"app/file": "pushed\n"})):
        subprocess.run(["tar", "-xC", tmp_path / "image"], input=each, check=True)

    def started(user, base, overlay, script, directory="/"):
        subprocess.run(["chown", "-Rh", f"{user}:", tmp_path], check=True)
        words = [
            *AS_NOBODY * (user != "root"),
            sys.executable,
            "-c",
            PROGRAM,
            base,
            overlay,
            directory,
            script,
        ]
        return subprocess.Popen(words, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    return started


@pytest.mark.parametrize("user", ["root", "nobody"])
@pytest.mark.parametrize("overlay", ["yes", "no"])
@pytest.mark.parametrize("base", ["image", "node", "live"])
def test_a_container_finds_its_files_and_cannot_change_the_image(start, tmp_path, user, overlay, base):
    script = """cat /etc/hostname /app/file; : >/tmp/file >/dev/null; test -d /proc/self
    test -e /usr/bin/dpkg && echo node || echo image
    (echo changed >/app/file) 2>/dev/null && echo yes || echo no"""
    said, _ = start(user, base, overlay, script).communicate()
    assert said.split() == ["of-the-pod", "pushed", "image" if base == "image" else "node", overlay]
    assert (tmp_path / "image/app/file").read_text() == "pushed\n"


@pytest.mark.parametrize("overlay", ["yes", "no"])
def test_a_pushed_folder_finds_only_the_programs_that_are_shown(start, overlay):
    said, _ = start(
        "root", "programs", overlay, "cat /app/file; ls /etc; : >/tmp/file; ls /usr/bin/dpkg"
    ).communicate()
    assert said.split() == ["pushed", "hostname", "/usr/bin/dpkg"]


def test_the_proxys_user_may_reach_a_volume_below_roots_home(start):
    """The Ingress proxy has this kind of root, and `sudo orchestra up -d` keeps its data below /root."""
    said, _ = start("root", "programs", "yes", "stat -c %a /root; ls -A /root").communicate()
    assert said == "711\n"


def test_no_descriptor_of_the_spawner_leads_out_of_an_image(start, tmp_path):
    said, _ = start("root", "image", "yes", "ls", "/proc/self/fd/99").communicate()
    assert not said
    assert '"stage": "working directory"' in (tmp_path / "status").read_text()


def test_live_files_follow_an_installation_and_an_upgrade(start):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        folder = Path(name)
        (folder / "program").write_text("old\n")
        container = start("root", "live", "yes", "test ! -e new; cat program; read _; cat program new", name)
        assert container.stdout.readline() == "old\n"
        (folder / "new").write_text("upgraded\n")
        (folder / "new").rename(folder / "program")
        (folder / "new").write_text("installed\n")
        assert container.communicate("\n")[0] == "upgraded\ninstalled\n"


def test_without_overlayfs_an_image_keeps_what_it_has_in_run(start, tmp_path):
    (tmp_path / "image/run/server").mkdir(mode=0o750)
    (tmp_path / "image/run/server/seed").write_text("kept\n")
    script = "cd /run/server; stat -c %a .; cat seed; echo changed >seed"
    assert start("root", "image", "no", script).communicate()[0].split() == ["750", "kept"]
    assert (tmp_path / "image/run/server/seed").read_text() == "kept\n"
