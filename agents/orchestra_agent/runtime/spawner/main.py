"""The spawner's entry point: starts a new one, or resumes from another version's state (see `reexec`)."""

import contextlib
import gc
import os
import signal

from orchestra_agent.runtime.spawner import namespaces, own_program, reexec, state, syscalls
from orchestra_agent.runtime.spawner.daemon import STATE_CLASSES, Spawner
from orchestra_agent.runtime.spawner.descriptors import open_descriptors
from orchestra_agent.runtime.spawner.forker import Forker
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs

# When memory runs out, everything that can be started again is killed first.
_OOM_SCORE = "-999"


def main(arguments: list[str]) -> int:
    """spawner BUILD start LISTENER_FD NODE_TAG RUNTIME LINGER_SECONDS READY_FD DATA_DIRECTORY
        PROGRAMS PROGRAMS PROGRAMS HIDDEN...
    spawner BUILD resume|rehearse STATE_FD."""
    build, how, *words = arguments
    # Files for a pod have to be readable by its containers' users.
    os.umask(0o022)
    if how == "start":
        listener_fd, node_tag, runtime, linger_s, ready_fd, directory, *paths = words
        ready = int(ready_fd)
        for fd in open_descriptors():
            os.set_inheritable(fd, False)
        refusal = "asked for" if runtime == "host" else namespaces.why_unavailable()
        if refusal and runtime == "namespaces":
            os.write(ready, f"!this user cannot make namespaces here ({refusal})".encode())
            return 1
        node_rootfs = None
        if not refusal:
            namespaces.enter_own()
            node_rootfs = NodeRootfs.make(directory, paths[:3], paths[3:])
        forker = Forker(int(node_tag), node_rootfs, directory).open()
        spawner = Spawner(build, int(listener_fd), forker, float(linger_s))
        _prepare_process()
        os.write(ready, b"+")
        os.close(ready)
    else:
        file = int(words[0])
        spawner = state.unpack(reexec.read_state(file), STATE_CLASSES)
        if how == "rehearse":
            return 0
        if spawner.is_isolated:
            own_program.protect(has_own_mounts=True)
        for fd in open_descriptors():
            os.set_inheritable(fd, False)
        os.close(file)
        spawner.build = build
        _prepare_process()
    spawner.run()
    return 0


def _prepare_process() -> None:
    """Makes this process hard to kill: every container of the node dies with it."""
    syscalls.set_process_name("orchestra-spawn")
    syscalls.become_subreaper()
    for number in reexec.IGNORED_SIGNALS:
        # A handler that does nothing. SIG_IGN would be inherited by every container.
        signal.signal(number, lambda *_: None)
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        # Lowering it takes privilege. Each container sets its own.
        score.write(_OOM_SCORE)
    gc.collect()
    # The collector then does not touch these objects, so fewer pages are copied after a fork.
    gc.freeze()
