"""The seccomp filter that reports a process's bind(2) and listen(2), and the listener that receives them.

Source: seccomp_unotify(2), the kernel's asm/unistd.h of each architecture.
"""

from __future__ import annotations

import errno
import fcntl
import functools
import os
import select
import socket
import struct

from orchestra_agent.runtime.spawner.linux import bpf, syscalls

# By AUDIT_ARCH_*: the numbers of socket, bind and listen.
_I386 = 0x40000003
_CALLS = {
    0xC000003E: (41, 49, 50),  # x86_64
    _I386: (359, 361, 363),
    0xC00000B7: (198, 200, 201),  # aarch64
    0x40000028: (281, 282, 284),  # arm
    0xC00000F3: (198, 200, 201),  # riscv64
}
# On i386, socketcall(2) makes these calls too. Its arguments are the call, and a pointer to the call's own.
_SOCKETCALL = 102
_SOCKETCALL_BIND = 2
_SOCKETCALL_LISTEN = 4
_IO_URING_SETUP = 425
_X32 = 0x40000000
_IPPROTO_MPTCP = 262
# Offsets in struct seccomp_data.
_NUMBER = 0
_ARCHITECTURE = 4
_FIRST_ARGUMENT = 16
_THIRD_ARGUMENT = 32
_ALLOW = bpf.instruction(bpf.RETURN, 0x7FFF0000)
_NOTIFY = bpf.instruction(bpf.RETURN, 0x7FC00000)
_NO_SUCH_CALL = bpf.instruction(bpf.RETURN, 0x00050000 | errno.ENOSYS)
_NO_SUCH_PROTOCOL = bpf.instruction(bpf.RETURN, 0x00050000 | errno.EPROTONOSUPPORT)
# struct seccomp_notif and struct seccomp_notif_resp, and their ioctls.
_NOTIFICATION = struct.Struct("=QIIiIQ6Q")
_RESPONSE = struct.Struct("=QqiI")
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_CONTINUE = 1
# From this version on, a listener reports that its processes have ended.
_LINUX_MIN = (5, 8)
_SOCKADDR_BYTES_MAX = 128


@functools.cache
def program() -> bytes:
    """Returns the seccomp filter.

    It also hides what would get around the guard, and what programs can do without: io_uring binds without a
    system call, and an MPTCP socket takes no filter.
    """
    code = bpf.instruction(bpf.LOAD, _ARCHITECTURE)
    for architecture, (socket_number, bind_number, listen_number) in _CALLS.items():
        no_mptcp = bpf.instruction(bpf.LOAD, _THIRD_ARGUMENT) + bpf.if_equal(
            _IPPROTO_MPTCP, _NO_SUCH_PROTOCOL
        )
        rules = [
            bpf.instruction(bpf.LOAD, _NUMBER),
            bpf.instruction(bpf.AT_LEAST, _X32, yes=0, no=1) + _NO_SUCH_CALL,
            bpf.if_equal(_IO_URING_SETUP, _NO_SUCH_CALL),
            bpf.if_equal(bind_number, _NOTIFY),
            bpf.if_equal(listen_number, _NOTIFY),
            bpf.if_equal(socket_number, no_mptcp + _ALLOW),
        ]
        if architecture == _I386:
            calls = bpf.if_equal(_SOCKETCALL_BIND, _NOTIFY) + bpf.if_equal(_SOCKETCALL_LISTEN, _NOTIFY)
            rules.append(
                bpf.if_equal(_SOCKETCALL, bpf.instruction(bpf.LOAD, _FIRST_ARGUMENT) + calls + _ALLOW)
            )
        code += bpf.if_equal(architecture, b"".join(rules) + _ALLOW)
    return code + _NO_SUCH_CALL


def _intercept() -> int:
    if not syscalls.effective_capabilities() & syscalls.CAP_SYS_ADMIN:
        syscalls.forbid_new_privileges()
    return syscalls.intercept_system_calls(program())


def install(channel_fd: int) -> None:
    """Intercepts the calls of this process and its descendants, and sends the listener. Raises: OSError."""
    listener = _intercept()
    with socket.socket(fileno=channel_fd) as channel:
        socket.send_fds(channel, [b"+"], [listener])
    os.close(listener)


@functools.cache
def why_unavailable() -> str:
    """Returns why calls cannot be intercepted on this machine, or "". Raises: OSError."""
    major, minor = os.uname().release.partition("-")[0].split(".")[:2]
    if (int(major), int(minor)) < _LINUX_MIN:
        return "that needs Linux 5.8"
    # All children inherit the cached result.
    program()
    pid = os.fork()
    if pid == 0:
        number = errno.EINVAL
        try:
            _intercept()
            number = 0
        except OSError as error:
            number = error.errno or number
        finally:
            os._exit(number)
    number = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    if number == errno.EBUSY:
        return "another program intercepts the agent's system calls already"
    return f"seccomp: {os.strerror(number)}" if number else ""


class Call:
    """A suspended bind(2) or listen(2)."""

    def __init__(self, listener: int, notification: bytes) -> None:
        self._listener = listener
        self._id, self.thread, _, self._number, self._architecture, _, *rest = _NOTIFICATION.unpack(
            notification
        )
        self._arguments: list[int] = rest

    def decode(self) -> tuple[int, bytes | None]:
        """Returns the descriptor, and the struct sockaddr or, for listen(2), None. Raises: OSError."""
        arguments = self._arguments
        is_bind = self._number == _CALLS[self._architecture][1]
        if (self._architecture, self._number) == (_I386, _SOCKETCALL):
            is_bind = arguments[0] == _SOCKETCALL_BIND
            arguments = list(struct.unpack("=3I", self._read(arguments[1], 12).ljust(12, b"\0")))
        # The upper half of an int's register is undefined.
        fd = arguments[0] & 0x7FFFFFFF
        length = arguments[2] & 0xFFFFFFFF
        return fd, self._read(arguments[1], min(length, _SOCKADDR_BYTES_MAX)) if is_bind else None

    def _read(self, pointer: int, length: int) -> bytes:
        with open(f"/proc/{self.thread}/mem", "rb", buffering=0) as memory:
            # On arm64, the highest byte of a pointer may be a tag.
            return os.pread(memory.fileno(), length, pointer & (1 << 56) - 1)

    def answer(self, error: int = 0) -> None:
        """Lets the call continue, or fail with an errno."""
        try:
            fcntl.ioctl(self._listener, _SEND, _RESPONSE.pack(self._id, 0, -error, 0 if error else _CONTINUE))
        except InterruptedError:
            self.answer(error)
        except FileNotFoundError:
            # A signal has interrupted the call.
            return


def receive(listener: int) -> Call | None:
    """Returns the next call, if there is one. Raises: EOFError once all processes have ended."""
    # The ioctl would block, even on a non-blocking descriptor.
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    events = dict(poll.poll(0)).get(listener, 0)
    if events & select.POLLHUP:
        raise EOFError
    if not events & select.POLLIN:
        return None
    notification = bytearray(_NOTIFICATION.size)
    try:
        fcntl.ioctl(listener, _RECEIVE, notification)
    except (FileNotFoundError, InterruptedError):
        # A signal has interrupted the call, or the spawner.
        return None
    return Call(listener, bytes(notification))
