"""The small program that `orchestra up` replaces itself with (exec) while it has nothing to do but wait.

`orchestra up` runs a whole cluster on this machine, as child processes. The exec frees the memory of `up`;
`hibernation.py` saves the state of `up` and makes that call. This program runs with `python -I -S`, and
imports nothing of Orchestra. It sleeps until there is work, and then executes COMMAND, which resumes `up`.
This program's arguments are:

    TITLE  PID,PID,...  FILE...  --  COMMAND...

TITLE only identifies the process in `ps`. There is work when SIGINT or SIGTERM arrives, when one of the child
processes with these PIDs has exited, or when one of the FILEs exists. `up` has blocked both signals before
the exec, and this program leaves them blocked.

Each FILE is where one node saves the routing rules of Ingresses and Gateways, so it exists only while the
cluster has such rules. `up` then has to download HAProxy, which serves them.
"""

import os
import signal
import sys

_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_FILE_POLL_SECONDS = 0.5


def _has_exited(pid: int) -> bool:
    # WNOWAIT leaves the exit status for the resumed `up` to collect.
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


def _wait_for_work(pids: list[int], files: list[str]) -> None:
    signals = (*_STOP_SIGNALS, signal.SIGCHLD)
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    while not any(map(_has_exited, pids)) and not any(map(os.path.exists, files)):
        arrived = signal.sigtimedwait(signals, _FILE_POLL_SECONDS) if files else signal.sigwaitinfo(signals)
        if arrived is not None and arrived.si_signo in _STOP_SIGNALS:
            # Waiting has consumed the signal. Send it again, so that it stays pending until the resumed `up`
            # has installed its handlers.
            os.kill(os.getpid(), arrived.si_signo)
            break
    signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGCHLD,))


def main(arguments: list[str]) -> None:
    """Waits for work, and executes the command."""
    separator = arguments.index("--")
    _title, pids, *files = arguments[:separator]
    command = arguments[separator + 1 :]
    # The exec has renamed the process to "python". Restore the name that `pkill orchestra` and `top` use.
    try:
        with open("/proc/self/comm", "w") as name:
            name.write("orchestra")
    except OSError:
        pass  # /proc may be read-only in a container, and the name is only a convenience.
    _wait_for_work([int(pid) for pid in pids.split(",")], files)
    os.execv(command[0], command)


if __name__ == "__main__":
    main(sys.argv[1:])
