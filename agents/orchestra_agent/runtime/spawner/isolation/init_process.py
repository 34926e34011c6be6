"""The init process of a container with the Docker option `init`. It behaves like Docker's, which is tini.

It is PID 1, with the container's user, files and standard streams, and the container's program is its child.
It forwards signals to the program, reaps orphans, and exits with the program's exit code. So `kill 1` stops
the program, and what is written to /proc/1/fd/1 appears in the container's log.

This module generates a static executable of a few hundred bytes, which runs in any image. Each container gets
its own copy in memory, because it can write to that file through /proc/1/exe.
"""

import os
import signal

from orchestra_agent.runtime.spawner.isolation import pause
from orchestra_agent.runtime.spawner.linux import syscalls

_NAME = "orchestra-init"

# The machine code for each architecture is assembled from assembly/init_process_*.s.
# It starts with all signals blocked, and does the following:
#
#     program = atoi(argv[1]);
#     for (;;) {
#         number = rt_sigtimedwait(all_signals, NULL, NULL, 8);
#         if (number >= 0 && number != SIGCHLD) kill(program, number);
#         while ((pid = wait4(-1, &status, WNOHANG, NULL)) > 0)
#             if (pid == program) exit(WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status));
#     }
_X86_64 = (
    "488b74241031db0fb60648ffc683e83072076bdb0a01c3ebee6aff6aff4889e731f631d26a08415ab8800000000f0585c0780e83"
    "f811740989df89c66a3e580f056aff5f488d7424086a015a4531d26a3d580f0585c07ec539d875e50fb67c24098b44240883e07f"
    "74068db8800000006a3c580f05"
)
_AARCH64 = (
    "e10b40f913008052420180522014403800c00071630000547302021bfcffff1700008092e003bfa9e0030091010080d2020080d2"
    "030180d2281180d2010000d4e000f8371f440071a0000054e103002ae003132a281080d2010000d400008092e1230091220080d2"
    "030080d2882080d2010000d41f0000718dfdff541f00136be1feff54e0274039e10b40b9211800724000005420000211a80b80d2"
    "010000d4"
)
_ARM = (
    "08109de50040a0e30a20a0e30100d1e4300050e20100003a920424e0faffffea0000e0e30010e0e30f002de90d00a0e10010a0e3"
    "0020a0e30830a0e3b170a0e3000000ef000050e3050000ba110050e30300000a0010a0e10400a0e12570a0e3000000ef0000e0e3"
    "08108de20120a0e30030a0e37270a0e3000000ef000050e3e9ffffda040050e1f5ffff1a0900dde508109de57f1011e280008112"
    "0170a0e3000000ef"
)
# By CPU architecture (`uname -m`).
_CODE = {"x86_64": _X86_64, "aarch64": _AARCH64, "armv7l": _ARM, "armv6l": _ARM}


def program(machine: str) -> bytes:
    """Returns the executable file for a CPU architecture (`uname -m`), or b"" if there is none."""
    return pause.static_executable(machine, bytes.fromhex(_CODE[machine])) if machine in _CODE else b""


def open_program() -> int:
    """Returns a descriptor of a new copy of the executable for this machine. Raises: OSError."""
    fd = syscalls.memfd_create(_NAME, executable=True)
    os.write(fd, program(os.uname().machine))
    return fd


def fork_below_init(program_fd: int) -> None:
    """Forks, and turns the parent into the init process. Returns only in the child. Raises: OSError.

    `program_fd` is the result of `open_program`.
    """
    # Signals that arrive from here on stay pending until the init process reads them.
    previous_mask = signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
    exec_done, closed_by_exec = os.pipe2(os.O_CLOEXEC)
    pid = os.fork()
    if pid:
        try:
            os.execve(program_fd, [_NAME, str(pid)], {})
        finally:
            # This is reached only if the exec has failed.
            os.kill(pid, signal.SIGKILL)
    # Until its exec, the parent is a copy of the spawner, whose /proc/1/fd the program could not open.
    os.close(closed_by_exec)
    os.read(exec_done, 1)
    # If both processes were in the terminal's foreground group, the program would get each Ctrl-C twice.
    os.setpgid(0, 0)
    if os.isatty(0):
        os.tcsetpgrp(0, os.getpid())
    signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
