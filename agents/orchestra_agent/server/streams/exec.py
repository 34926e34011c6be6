"""Serves `orchestra exec` and `kubectl exec`: runs a command in a container, and relays its standard
streams.
"""

import asyncio
import contextlib
from typing import TYPE_CHECKING

from orchestra.aio.waiting import spawn
from orchestra.base.errors import OrchestraError
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.node import user_ids
from orchestra_agent.pod_model.spec.docker_annotation import restricts_user
from orchestra_agent.pods.start_errors import explain_start_error
from orchestra_agent.runtime.contract import CommandSettings, CommandStreams, RuntimeFailure
from orchestra_agent.server.streams.call import StreamCall
from orchestra_agent.server.streams.descriptors import AsyncFile

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

# Ctrl-D, which a terminal turns into the end of input.
_END_OF_INPUT = b"\x04"
# The most rows or columns of a terminal.
_SIZE_MAX = 65535
# The output of a command whose client has left is dropped at one read in this time, so that a command such as
# `yes` cannot occupy the agent. Beyond this many such pipes, further ones are closed instead.
_DISCARD_INTERVAL_S = 0.01
_DISCARDING_MAX = 256
_discarding: set[asyncio.Task[None]] = set()


class Stdin:
    """Writes the client's input to a process. `target` is its pipe or terminal; None drops the input."""

    def __init__(self, target: AsyncFile | None, *, tty: bool) -> None:
        self._target = target
        self._tty = tty

    async def write(self, message: streams.StreamInput) -> None:
        """Handles a message of the client: data, the end of input, a new terminal size."""
        if self._target is None or self._target.fd < 0:
            return
        if message.HasField("size") and self._tty:
            resize(self._target.fd, message.size)
        try:
            if message.data:
                await self._target.write(message.data)
            if message.end and self._tty:
                await self._target.write(_END_OF_INPUT)
            elif message.end:
                self._target.close()
        except OSError:
            # The process has closed its stdin. Its output is still sent.
            self._target = None


def resize(terminal: int, size: streams.TerminalSize) -> None:
    """Sets a terminal's size; the kernel sends its programs SIGWINCH."""
    import termios

    if size.rows > 0 and size.columns > 0:
        with contextlib.suppress(termios.error):
            termios.tcsetwinsize(terminal, (min(size.rows, _SIZE_MAX), min(size.columns, _SIZE_MAX)))


def running_container_name(worker: "PodWorker", container: str) -> str:
    """Returns the runtime's name for a container. Raises: OrchestraError if the container is not running."""
    state = worker.state.container(container)
    if state is None or not state.is_running:
        raise OrchestraError(f'container "{container}" of pod {worker.title} is not running')
    return worker.runner.name(container, state.run)


def _adapt_kubectl_cp(command: list[str]) -> list[str]:
    """Adapts the `tar` command of `kubectl cp` on a rootless node. Other commands are returned unchanged.

    `kubectl cp` records the files' owner in the archive, and tar in the container restores that owner. If
    kubectl runs on the node itself, the owner is typically the user who runs the agent, such as uid 1000. If
    that uid does not exist inside the agent's user namespace, tar would fail. So it gets the option -o, which
    tells it not to restore owners.
    """
    # This is 0 only if root has started the agent.
    agent_uid = user_ids.host_uid()
    # Inside the agent's user namespace, only the uids below `count` exist.
    if agent_uid and agent_uid >= user_ids.agent_namespace.count and command[:3] == ["tar", "-xmf", "-"]:
        return ["tar", "-o", *command[1:]]
    return command


def command_settings(
    options: streams.ExecRequest, pod: core.Pod, container: core.Container
) -> CommandSettings | None:
    """Returns the user, directory and variables that a request asks for, if any. Raises: OrchestraError."""
    if not (options.user or options.working_dir or options.env):
        return None
    from orchestra.objects.pods.docker_options import options_of

    if container.name not in options_of(pod):
        raise OrchestraError(
            "only in a container with Docker options can a command have its own user, directory or variables"
        )
    if options.user and restricts_user(pod, container):
        raise OrchestraError(
            "the pod's securityContext restricts users or groups, so a command cannot have another user"
        )
    if options.working_dir and not options.working_dir.startswith("/"):
        raise OrchestraError(f"the working directory {options.working_dir} must be an absolute path")
    # As in Docker, `:GROUP` alone means root with that group.
    user = f"0{options.user}" if options.user.startswith(":") else options.user
    return CommandSettings(user, options.working_dir, dict(options.env))


def _discard_output(pipe: AsyncFile) -> None:
    """Reads a pipe to its end in the background, and closes it."""

    async def discard() -> None:
        with contextlib.closing(pipe):
            while await pipe.read():  # noqa: ASYNC110 - The sleep limits the rate.
                await asyncio.sleep(_DISCARD_INTERVAL_S)

    if len(_discarding) >= _DISCARDING_MAX:
        pipe.close()
        return
    spawn(discard(), "discard-output", group=_discarding)


async def run_command(call: StreamCall, request: streams.StreamRequest, worker: "PodWorker") -> None:
    """Returns once the command has ended and its exit code is sent. Raises: OrchestraError."""
    options = request.exec
    name = running_container_name(worker, request.container)
    if any(each.wants_freeze and each.plan.name == request.container for each in worker.state.containers):
        raise OrchestraError(f'container "{request.container}" of pod {worker.title} is paused')
    wanted_streams = CommandStreams(options.stdin, options.tty, options.size.rows, options.size.columns)
    settings = command_settings(options, worker.pod, worker.runner.manifest_of(request.container))
    runtime = worker.context.runtime
    try:
        if options.detach:
            await runtime.exec_detached(name, list(options.command), settings)
            await call.send(opened=True, exit_code=0)
            return
        command = await runtime.exec(name, _adapt_kubectl_cp(list(options.command)), wanted_streams, settings)
    except RuntimeFailure as error:
        raise OrchestraError(explain_start_error(error, options.command)) from None
    # A terminal is one file descriptor for input and output. Otherwise there are stdin, if requested, stdout
    # and stderr.
    files = [AsyncFile(fd) for fd in command.streams]
    outputs = files if options.tty else files[-2:]
    has_exited = False
    try:
        await call.send(opened=True)
        stdin = Stdin(files[0] if options.stdin or options.tty else None, tty=options.tty)
        call.receive(stdin.write)
        async with asyncio.TaskGroup() as tasks:
            for source, field in zip(outputs, ("data", "stderr"), strict=False):
                tasks.create_task(call.copy(source, field))
            exit_code = await command.ended
            has_exited = True
            # The command's background processes may keep the streams open.
            for source in outputs:
                source.finish()
        await call.send(exit_code=exit_code)
    finally:
        for file in files:
            if options.discards_output and not (has_exited or options.tty) and file in outputs:
                _discard_output(file)
            else:
                file.close()
        # If the client has left early, send the command SIGHUP. Requests through Kubernetes' REST API set
        # `outlasts_call`, because Kubernetes leaves the command running.
        if not has_exited and not options.outlasts_call:
            with contextlib.suppress(RuntimeFailure):
                await runtime.hang_up(command.name)
