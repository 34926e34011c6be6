"""The entry point of the spawner. `runtime.launcher` builds the command line.

To upgrade, a running spawner serializes its state, and then calls execve(2) on the new version of this
program, which loads that state.
"""

# Older agents and spawners run `main` from this path, so its name and its arguments must not change.

import contextlib
import gc
import os
import signal

from orchestra_agent.runtime.spawner import own_program, state
from orchestra_agent.runtime.spawner.containers.forker import Forker
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.isolation import namespaces
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import open_descriptors
from orchestra_agent.runtime.spawner.linux.memory_pages import avoid_huge_pages
from orchestra_agent.runtime.spawner.server import reexec
from orchestra_agent.runtime.spawner.server.daemon import STATE_CLASSES, Spawner

# When memory runs out, the kernel should first kill everything that can be restarted.
_OOM_SCORE = "-999"


def main(arguments: list[str]) -> int:
    """Runs the spawner, and returns its exit status."""
    # The arguments have one of these forms, in which BUILD is a checksum of the spawner's source files:
    #
    #     BUILD start LISTENER_FD NODE_TAG RUNTIME LINGER_SECONDS READY_FD DATA_DIRECTORY P1 P2 P3 HIDDEN...
    #     BUILD resume STATE_FD      take over from an older version
    #     BUILD rehearse STATE_FD    a trial run before `resume`: only load the state, and exit
    #
    # LISTENER_FD is the socket to which the agent connects. NODE_TAG is a random number that distinguishes
    # this node's processes and cgroups from others on the machine. RUNTIME is `namespaces` to isolate
    # containers in Linux namespaces, `host` not to, or `auto` to do so if possible. LINGER_SECONDS is how
    # long containers keep running without an agent. READY_FD gets "+", or "!" and an error message.
    #
    # The last arguments concern containers that run on the host's files instead of an image. They must not
    # see the HIDDEN directories. They can see P1 to P3, from which Orchestra's own programs run: the
    # directory that contains the package `orchestra`, and Python's `sys.prefix` and `sys.base_prefix`.
    build, mode, *words = arguments
    # Files for a pod have to be readable by its containers' users.
    os.umask(0o022)
    if mode == "start":
        listener_fd, node_tag, runtime, linger_s, ready_fd, data_directory, *paths = words
        ready = int(ready_fd)
        for fd in open_descriptors():
            os.set_inheritable(fd, False)
        # Why containers get no namespaces, or "" if they do. "asked for" means that the user has chosen so.
        why_no_namespaces = "asked for" if runtime == "host" else namespaces.why_unavailable()
        if why_no_namespaces and runtime == "namespaces":
            os.write(ready, f"!this user cannot make namespaces here ({why_no_namespaces})".encode())
            return 1
        node_rootfs = None
        if not why_no_namespaces:
            namespaces.enter_own()
            node_rootfs = NodeRootfs.make(data_directory, programs=paths[:3], hidden=paths[3:])
        forker = Forker(int(node_tag), node_rootfs, data_directory).open()
        spawner = Spawner(build, int(listener_fd), forker, float(linger_s))
        _prepare_process()
        os.write(ready, b"+")
        os.close(ready)
    else:
        state_fd = int(words[0])
        spawner = state.unpack(reexec.read_state(state_fd), STATE_CLASSES)
        if mode == "rehearse":
            return 0
        if spawner.is_isolated:
            # If the Python binary is still writable (CVE-2019-5736), this restarts the program with
            # execve(2).
            own_program.protect(has_own_mounts=True)
        for fd in open_descriptors():
            os.set_inheritable(fd, False)
        os.close(state_fd)
        spawner.build = build
        _prepare_process()
    spawner.run()
    return 0


def _prepare_process() -> None:
    """Makes this process hard to kill, because every container dies with it, and cheap to fork."""
    syscalls.set_process_name("orchestra-spawn")
    syscalls.become_subreaper()
    # A stray signal must not end every container.
    for number in reexec.IGNORED_SIGNALS:
        # A handler that does nothing. SIG_IGN would be inherited by every container.
        signal.signal(number, lambda *_: None)
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        # Lowering the score takes privilege. Each container sets its own score.
        score.write(_OOM_SCORE)
    avoid_huge_pages()
    gc.collect()
    # The garbage collector then does not touch the existing objects, so fewer pages are copied after a fork.
    gc.freeze()
