"""Serves the command COPY_COMMAND, which copies files to and from a container, by a helper process."""

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

from orchestra.base.errors import OrchestraError
from orchestra.objects import volumes
from orchestra.objects.pods.restrictions import has_user_namespace
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.images.contract import UnpackedImage, is_pushed_folder
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Phase, Stage
from orchestra_agent.pods.containers.docker_start import DockerStart
from orchestra_agent.pods.worker import PodWorker
from orchestra_agent.runtime.contract import VolumeMount
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.server.streams.exec import command_settings
from orchestra_agent.volumes.container_files.roots import SPAWNER_KINDS, StoppedRoot
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.mounts import is_persistent, mounts_of

_PIECE_BYTES = 255 << 10
_START_SECONDS = 30.0
_POLL_SECONDS = 0.02


async def copy_files(call: StreamCall, request: streams.StreamRequest, worker: PodWorker) -> None:
    """Returns once the copy has ended and its exit code is sent. Raises: OrchestraError."""
    state = worker.state.container(request.container)
    if state is None or not state.plan.has_docker_options or has_user_namespace(worker.pod.spec):
        raise OrchestraError(
            "only a container with Docker options, and without a user namespace, allows this"
        )
    # The helper has the rights of a command that runs as root.
    command_settings(streams.ExecRequest(user="0"), worker.pod, worker.runner.manifest_of(request.container))
    arguments = request.exec.command[1:]
    # Right after `compose create` or `start`, the pod's volumes may not be ready.
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_START_SECONDS):
            while worker.state.stage is Stage.OPENING or state.phase is Phase.STARTING:  # noqa: ASYNC110
                await asyncio.sleep(_POLL_SECONDS)
    try:
        if state.is_running:
            async with _running_root(worker, state) as root_fd:
                await _run_helper(call, [str(root_fd), *arguments], [root_fd])
            return
        # One writable layer must not be mounted twice, so the container's start waits.
        async with worker.starting[request.container], _stopped_root(worker, state) as root:
            await _run_helper(call, [json.dumps(root), *arguments], [])
    except OSError as error:
        raise OrchestraError(f"the container's files cannot be opened: {error.strerror}") from None


@contextlib.asynccontextmanager
async def _running_root(worker: PodWorker, state: ContainerState) -> AsyncIterator[int]:
    if not worker.directory.kept_files(state.plan.name).exists():
        raise OrchestraError("the container has no image, but uses the files of its node")
    runtime = worker.context.runtime
    name = worker.runner.name(state.plan.name, state.run)
    proc = await runtime.proc_directory(name)
    if not proc:
        raise OrchestraError("the container has just exited: try again")
    root_fd = os.open(f"{proc}/root", os.O_RDONLY | os.O_DIRECTORY)
    try:
        # Otherwise another process may have had this pid.
        if await runtime.proc_directory(name) != proc:
            raise OrchestraError("the container has just exited: try again")
        yield root_fd
    finally:
        os.close(root_fd)


@contextlib.asynccontextmanager
async def _stopped_root(worker: PodWorker, state: ContainerState) -> AsyncIterator[StoppedRoot]:
    """Describes the files of a container that does not run, and holds its image meanwhile."""
    context = worker.context
    name = state.plan.name
    if state.is_active or worker.state.stage is Stage.OPENING or worker.state.deleted:
        raise OrchestraError("the container is being started or removed: try again")
    docker = worker.runner.docker_start(name)
    if context.images is None or docker is None or context.why_no_images or not context.runtime.stacks_layers:
        raise OrchestraError("this node can copy only the files of a running container")
    image_id = await asyncio.to_thread(docker.earlier_image, context.images, state.image)
    if not image_id and state.never_ran and state.phase is not Phase.DONE:
        # The run -1 makes the pod's state machine ignore the events of this pull.
        fetched = await worker.images.fetch(worker.pod, worker.runner.manifest_of(name), run=-1)
        image_id = fetched.image.id if fetched.image else ""
    holder = f"{worker.uid}/{name}/copy"
    image = context.images.hold(image_id, holder) if image_id else None
    try:
        if image is None or is_pushed_folder(image):
            raise OrchestraError("the node does not have the container's image any more")
        yield await asyncio.to_thread(_describe, worker, name, docker, image)
    finally:
        context.images.release(holder)


def _describe(worker: PodWorker, name: str, docker: DockerStart, image: UnpackedImage) -> StoppedRoot:
    container = worker.runner.manifest_of(name)
    mounts = {each.mountPath: _mount_of(worker, each) for each in container.volumeMounts}
    files = docker.kept_files(image, mounts)
    available = [*filter(None, mounts.values()), *files.anonymous_volumes]
    return StoppedRoot(
        list(image.layers),
        str(files.layer),
        [(each.source, each.target, each.read_only, each.volume, False, each.kind) for each in available],
        files.to_populate,
        [target for target, mount in mounts.items() if mount is None],
        worker.context.mount_namespace,
    )


def _mount_of(worker: PodWorker, wanted: core.VolumeMount) -> VolumeMount | None:
    """Returns the mount of a volume, or None if the node does not have its files at hand."""
    pod = worker.pod
    context = worker.context
    try:
        container = core.Container(volumeMounts=[wanted])
        (mount,) = mounts_of(
            pod, container, worker.directory, {}, context.runtime.spawner_root, in_image=True
        )
    except (VolumeFailure, OSError):
        return None
    is_finished = worker.state.stage in (Stage.CLOSING, Stage.CLOSED)
    if mount.kind == "secrets":
        # Only the agent writes there, so a subPath needs no check. That would need /proc/self, which the
        # helper lacks in the namespace of a rootless spawner.
        mount = replace(mount, volume=mount.source)
    if mount.kind in SPAWNER_KINDS:
        return None if is_finished else mount
    volume = next(each for each in pod.spec.volumes if each.name == wanted.name)
    if is_finished and is_persistent(volume):
        bound = context.volumes.volume_of(pod.metadata.namespace, volumes.claim_name(pod, volume))
        if bound is None or volumes.node_of(bound) != context.node.name or volumes.is_mirrored(bound):
            return None
    return mount if os.path.exists(mount.source) else None


async def _run_helper(call: StreamCall, arguments: Sequence[str], fds: Sequence[int]) -> None:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-X", "utf8", "-m", "orchestra_agent.volumes.container_files", *arguments),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        pass_fds=fds,
        start_new_session=True,
        limit=_PIECE_BYTES,
    )

    async def write(message: streams.StreamInput) -> None:
        stdin = process.stdin
        assert stdin is not None
        # If the helper stops reading, it says why on its standard error.
        with contextlib.suppress(ConnectionError):
            if not stdin.is_closing():
                stdin.write(message.data)
                await stdin.drain()
                if message.end:
                    stdin.close()

    async def forward(source: asyncio.StreamReader | None, field: str) -> None:
        assert source is not None
        while data := await source.read(_PIECE_BYTES):
            await call.send(**{field: data})

    try:
        await call.send(opened=True)
        call.receive(write)
        await asyncio.gather(forward(process.stdout, "data"), forward(process.stderr, "stderr"))
        await call.send(exit_code=await process.wait())
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        # Only once the helper has ended is the container's layer unmounted.
        await process.communicate()
