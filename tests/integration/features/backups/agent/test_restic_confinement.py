"""restic sees only the volume, also if a pod puts a symbolic link in place of a folder while it runs."""

import ctypes
import hashlib
import os
import struct
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from orchestra_agent.features.backups.copier.confinement import Confinement, Place
from orchestra_agent.runtime.spawner.linux import syscalls
from tests.integration.features.backups.agent.repositories import Repository
from tests.needs import needs, needs_root

pytestmark = needs("restic")
SECRET = b"a secret of the host"
NOBODY = 65534
PR_SET_DUMPABLE = 4
# The numbers of unshare(2) and landlock_create_ruleset(2).
UNSHARE = 272 if os.uname().machine == "x86_64" else 97
LANDLOCK = 444


def blob_id(content):
    return hashlib.sha256(content).hexdigest().encode()


def deny(numbers):
    """Makes the kernel deny these system calls to this thread and its children."""
    syscalls.forbid_new_privileges()
    for number in numbers:
        # Loads the call's number, compares it, and returns EPERM or else allows the call.
        program = (0x20, 0, 0, 0), (0x15, 0, 1, number), (6, 0, 0, 0x50001), (6, 0, 0, 0x7FFF0000)
        syscalls.filter_system_calls(b"".join(struct.pack("HBBI", *each) for each in program))


@pytest.mark.parametrize("denied", [[], [UNSHARE]], ids=["namespace", "landlock"])
def test_a_swapped_folder_leads_restic_to_no_file_of_the_host(tmp_path, denied):
    folder, host = tmp_path / "home/data/folder", tmp_path / "host"
    folder.mkdir(parents=True)
    host.mkdir()
    (host / "last").write_bytes(SECRET)
    (folder / "last").write_bytes(b"harmless")
    # restic holds much less than this in memory, so it uploads before it gets to the last file.
    for number in range(64):
        (folder / f"file-{number}").write_bytes(os.urandom(1 << 20))

    def swap(request):
        if request.method == "POST" and request.path.startswith("/data/") and not folder.is_symlink():
            folder.rename(tmp_path / "away")
            folder.symlink_to(host)

    repository = Repository(tmp_path / "repository")
    with ThreadPoolExecutor(1, initializer=deny, initargs=(denied,)) as thread:
        thread.submit(repository.back_up, tmp_path / "home", on_request=swap).result()
        recovered = thread.submit(repository.recover, tmp_path / "home").result()
    blobs = repository.restic("list", "blobs")
    assert blob_id(b"harmless") not in blobs, "the link has come too late"
    assert blob_id(SECRET) not in blobs
    assert (recovered / "folder").readlink() == host


@pytest.fixture
def reachable():
    """A folder that the user nobody can reach, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        yield Path(name)


def become_nobody():
    os.setgid(NOBODY)
    os.setuid(NOBODY)
    ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)


@needs_root
@pytest.mark.parametrize(
    ("denied", "is_refused"),
    [(None, False), ([UNSHARE], False), ([LANDLOCK], False), ([UNSHARE, LANDLOCK], True)],
    ids=["root", "landlock", "user namespace", "neither"],
)
def test_a_link_can_be_neither_read_nor_written_through(reachable, denied, is_refused):
    volume, work, secret = reachable / "volume", reachable / "work", reachable / "secret"
    target = work / "restored"
    volume.mkdir()
    target.mkdir(parents=True)
    (volume / "own").write_text("own\n")
    secret.write_bytes(SECRET)
    for folder in (volume, target):
        (folder / "link").symlink_to(secret)
    subprocess.run(["chown", "-hR", f"{NOBODY}:{NOBODY}", reachable], check=True)
    places = Place(volume, volume.stat()), Place(target, target.stat(), is_writable=True)

    def confine():
        if denied is not None:
            become_nobody()
            deny(denied)
        Confinement(Path("/bin/sh").resolve(), work, places).enter()

    script = f"cat own link; echo new >{target}/file; echo new >{target}/link; echo new >own"
    done = subprocess.run(
        ["/bin/sh", "-c", script], cwd=volume, preexec_fn=confine, capture_output=True, check=False
    )
    assert (secret.read_bytes(), (volume / "own").read_text()) == (SECRET, "own\n")
    if is_refused:
        assert (done.stdout, done.returncode) == (b"", 1)
        assert b"run the agent as root" in done.stderr
    else:
        assert done.stdout == b"own\n", done.stderr
        assert (target / "file").read_text() == "new\n"
