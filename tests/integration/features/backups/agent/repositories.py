"""A restic repository in a folder, which the copier reaches through the leader's gateway."""

import asyncio
import contextlib
import json
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

from orchestra.features.backups.control.destinations import LocalFolder
from orchestra.features.backups.control.job import Traffic
from orchestra.features.backups.control.restic import repository
from orchestra.features.backups.control.restic.gateway import Access, Gateway
from orchestra.features.backups.restic.keys import Key, Password, file_name, temporary_key
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra.pb.restic_v1_pb2 import ResticTask, RestRequest
from orchestra_agent.features.volume_copies.copier.__main__ import run_command
from orchestra_agent.features.volume_copies.copier.frames import FrameStream, Interrupted
from orchestra_agent.node.tree_removal import remove_tree


class Repository:
    def __init__(self, path, version=2):
        """Unlike `restic init`, this makes a key that each command derives at once."""
        self.path = path
        for folder in ("keys", "data", "index", "locks", "snapshots"):
            (path / folder).mkdir(parents=True)
        key = Key.random()
        self._password, self._key_file = temporary_key(key)
        (path / "keys" / file_name(self._key_file)).write_bytes(self._key_file)
        config = {"version": version, "id": "1" * 64, "chunker_polynomial": "25b468838dcb75"}
        (path / "config").write_bytes(key.encrypt(json.dumps(config).encode()))
        self.snapshot = ""
        self.traffic = Traffic()
        self._time = 1_700_000_000

    def restic(self, *arguments):
        command = ["restic", "--no-cache", "--no-lock", "--quiet", f"--repo={self.path}", *arguments]
        return subprocess.check_output(command, env=os.environ | {"RESTIC_PASSWORD": self._password})

    def opened(self):
        """Returns it as a master sees it."""
        folder = LocalFolder(self.path.parent)
        return repository.Repository(folder, self.path.name, Password(self._password), self.traffic)

    def restored(self):
        """Verifies the repository with plain restic, and returns the folder `data` of the last snapshot."""
        self.restic("check", "--read-data")
        target = self.path.with_name("restored")
        remove_tree(target)
        self.restic("restore", self.snapshot, "--verify", f"--target={target}")
        return target / "data"

    def back_up(self, home, pause=contextlib.nullcontext, on_request=None, **fields):
        command = CopyCommand(verb="BACK_UP", target="copy", **{"source": "data"} | fields)
        return self._run(command, home, Access.APPEND, pause, on_request)

    def recover(self, home, on_request=None, **fields):
        command = CopyCommand(verb="RECOVER", target="restored", **fields)
        self.inexact = self._run(command, home, Access.READ, None, on_request).unreadable
        return home / "restored"

    def _run(self, command, home, access, pause, on_request):
        self.traffic = Traffic()
        self._time += 1
        gateway = Gateway(LocalFolder(self.path.parent), self.path.name, access, self.traffic, self._key_file)
        task = ResticTask(
            password=self._password, host="db", tag="night", time=self._time, snapshot=self.snapshot
        )
        ours, theirs = socket.socketpair()

        async def serve():
            with _frames(ours) as frames, contextlib.suppress(Interrupted):
                frames.send_bytes(task.SerializeToString())
                while True:
                    request = RestRequest.FromString(frames.receive_bytes())
                    if on_request:
                        on_request(request)
                    frames.send_bytes((await gateway.handle(request)).SerializeToString())

        with ThreadPoolExecutor(1) as thread:
            serving = thread.submit(asyncio.run, serve())
            try:
                with _frames(theirs) as frames:
                    return run_command(command, home, frames, pause)
            finally:
                serving.result()
                self.snapshot = gateway.new_snapshot or self.snapshot


@contextlib.contextmanager
def _frames(link):
    with link, link.makefile("rb") as reader, link.makefile("wb") as writer:
        yield FrameStream(reader, writer)
