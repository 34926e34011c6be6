"""The spawner's copies of a container's output, on real pipes that the test writes to."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestra_agent.runtime.spawner.containers import output_frames
from orchestra_agent.runtime.spawner.containers.log_capture import RotatingLogFile
from orchestra_agent.runtime.spawner.containers.output_frames import EXIT, STDERR, STDOUT
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.server.container_outputs import ContainerOutputs
from orchestra_agent.runtime.spawner.server.poller import Poller


class Rig:
    def __init__(self, log: Path) -> None:
        self.log = log
        self.poller = Poller()
        self.outputs = ContainerOutputs(self.poller)
        self.process = SpawnedProcess.empty()
        self.process.log = RotatingLogFile(str(log), 100_000, 2)
        out, self.stdout = os.pipe2(os.O_NONBLOCK)
        err, self.stderr = os.pipe2(os.O_NONBLOCK)
        self.stdin, stdin_writer = os.pipe2(os.O_NONBLOCK)
        self.process.capture(stdin_writer, [out, err])

    def settle(self) -> None:
        while self.poller.wait(0):
            pass

    def write_until_blocked(self, limit: int) -> bytes:
        written = b""
        with contextlib.suppress(BlockingIOError):
            while len(written) < limit:
                data = os.urandom(4096)
                os.write(self.stdout, data)
                written += data
                self.settle()
        return written

    def read(self, pipe: int) -> list[tuple[int, bytes]]:
        received = bytearray()
        with contextlib.suppress(BlockingIOError):
            while True:
                self.settle()
                received += os.read(pipe, 1 << 16)
        return output_frames.take_frames(received)


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    made = Rig(tmp_path / "1.log")
    yield made
    made.outputs.unsubscribe_all()
    made.outputs.finish(made.process)
    made.process.close_stdin()
    made.process.log.close()
    for fd in (made.stdout, made.stderr, made.stdin):
        os.close(fd)


def test_a_slow_client_blocks_the_container_and_gets_everything_after_its_end(rig: Rig) -> None:
    pipe = rig.outputs.subscribe(rig.process, closes_stdin=False)
    rig.outputs.watch(rig.process)
    written = rig.write_until_blocked(4 << 20)
    assert len(written) < 1 << 20
    os.write(rig.stderr, b"last words")
    rig.process.wait_status = 3 << 8
    rig.outputs.finish(rig.process)
    *output, remark, end = rig.read(pipe)
    assert {kind for kind, _ in output} == {STDOUT}
    assert b"".join(data for _, data in output) == written
    assert (remark, end) == ((STDERR, b"last words"), (EXIT, b"3"))
    assert rig.log.read_bytes().endswith(b" stderr P last words\n")
    os.close(pipe)


@pytest.mark.parametrize("is_agent_gone", [False, True])
def test_a_client_that_leaves_unblocks_the_container_and_ends_its_input(
    rig: Rig, is_agent_gone: bool
) -> None:
    pipe = rig.outputs.subscribe(rig.process, closes_stdin=True)
    rig.outputs.watch(rig.process)
    rig.write_until_blocked(4 << 20)
    if is_agent_gone:
        rig.outputs.unsubscribe_all()
    os.close(pipe)
    rig.settle()
    assert len(rig.write_until_blocked(1 << 20)) == 1 << 20
    assert os.read(rig.stdin, 1) == b""


def test_a_held_container_keeps_its_output_for_the_first_client(rig: Rig) -> None:
    rig.process.held_until = 1.0
    rig.outputs.watch(rig.process)
    os.write(rig.stdout, b"first\n")
    rig.settle()
    assert rig.log.read_bytes() == b""
    pipe = rig.outputs.subscribe(rig.process, closes_stdin=False)
    rig.process.held_until = 0.0
    rig.outputs.watch(rig.process)
    assert rig.read(pipe) == [(STDOUT, b"first\n")]
    os.close(pipe)


@given(st.lists(st.tuples(st.integers(1, 3), st.binary(max_size=20))), st.integers(1, 30))
def test_frames_are_read_back_wherever_they_are_cut(frames: list[tuple[int, bytes]], step: int) -> None:
    data = b"".join(output_frames.header(kind, len(payload)) + payload for kind, payload in frames)
    received = bytearray()
    found = []
    for start in range(0, len(data), step):
        received += data[start : start + step]
        found += output_frames.take_frames(received)
    assert (found, received) == (frames, b"")
