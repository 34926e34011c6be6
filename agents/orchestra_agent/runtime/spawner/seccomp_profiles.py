"""Compiles the JSON seccomp profiles that pods name with `seccompProfile.type: Localhost` to BPF filters.

libseccomp, which knows the numbers of system calls, has to be installed on the node. It is loaded in a forked
child, to keep the spawner small.

Source: the OCI runtime specification, "Seccomp"; seccomp_rule_add(3).
"""

# Do not move or rename this module or the function `compiled`. An upgrade of Orchestra replaces the files on
# disk, but does not restart the spawner, which imports this module only on first use. So a process of the old
# version may import the new version of this file. For the same reason, use only those functions of `syscalls`
# that older versions have too: the process has already imported its old `syscalls`.

from __future__ import annotations

import ctypes
import errno
import json
import os

from orchestra_agent.runtime.spawner.linux import syscalls

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_LIBRARY = "libseccomp.so.2"
_ACTIONS = {
    "SCMP_ACT_KILL": 0x00000000, "SCMP_ACT_KILL_THREAD": 0x00000000, "SCMP_ACT_KILL_PROCESS": 0x80000000,
    "SCMP_ACT_TRAP": 0x00030000, "SCMP_ACT_ERRNO": 0x00050000, "SCMP_ACT_LOG": 0x7FFC0000,
    "SCMP_ACT_ALLOW": 0x7FFF0000,
}  # fmt: skip
# In the order of libseccomp's enum scmp_compare, which begins at 1.
_COMPARISONS = (
    "", "SCMP_CMP_NE", "SCMP_CMP_LT", "SCMP_CMP_LE", "SCMP_CMP_EQ", "SCMP_CMP_GE", "SCMP_CMP_GT",
    "SCMP_CMP_MASKED_EQ",
)  # fmt: skip
# The most bytes that are read of a profile, and of its compiled filter.
_BYTES_MAX = 1 << 20


class _Comparison(ctypes.Structure):
    """libseccomp's struct scmp_arg_cmp."""

    _fields_ = (
        ("arg", ctypes.c_uint), ("op", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64),
    )  # fmt: skip


def compiled(path: str) -> bytes:
    """Returns the filter of a profile file as BPF instructions. Raises: OSError with the profile's path."""
    read, write = os.pipe2(os.O_CLOEXEC)
    # The child writes "+" and the filter, or "-" and an error message.
    pid = os.fork()
    if pid == 0:
        try:
            with open(path, "rb") as file:
                profile = json.loads(file.read(_BYTES_MAX))
            result = b"+" + _compile(profile)
        except BaseException as error:  # noqa: BLE001 - the parent reports every failure
            result = b"-" + str(error).encode()
        with open(write, "wb") as pipe:
            pipe.write(result)
        os._exit(0)
    os.close(write)
    with open(read, "rb") as pipe:
        result = pipe.read()
    os.waitpid(pid, 0)
    if result[:1] != b"+":
        raise OSError(errno.EINVAL, f"seccomp profile {path}: {result[1:].decode(errors='replace')}")
    return result[1:]


def _action(profile: dict[str, Any], action_key: str, errno_key: str) -> int:
    """Returns libseccomp's code for the action of a profile or of one of its rules."""
    name = profile[action_key]
    if name not in _ACTIONS:
        raise ValueError(f"{action_key} {name} is unknown: use one of {', '.join(_ACTIONS)}")
    if name != "SCMP_ACT_ERRNO":
        return _ACTIONS[name]
    # An errno of 0 is valid: the call is skipped, and reports success.
    number = profile.get(errno_key)
    return _ACTIONS[name] | (errno.EPERM if number is None else int(number))


def _add_architecture(library: ctypes.CDLL, context: ctypes.c_void_p, name: str) -> None:
    """Lets a filter accept system calls of an additional CPU architecture, such as 32-bit x86.

    A system call of an architecture that the filter does not have kills the program.
    """
    library.seccomp_arch_resolve_name.restype = ctypes.c_uint32
    architecture = library.seccomp_arch_resolve_name(name.removeprefix("SCMP_ARCH_").lower().encode())
    if not architecture:
        raise ValueError(f"the architecture {name} is unknown")
    error = library.seccomp_arch_add(context, ctypes.c_uint32(architecture))
    # A new filter already has the machine's own architecture.
    if error and error != -errno.EEXIST:
        raise OSError(-error, f"{name}: {os.strerror(-error)}")


def _compile(profile: dict[str, Any]) -> bytes:
    try:
        library = ctypes.CDLL(_LIBRARY, use_errno=True)
    except OSError:
        raise OSError(errno.ENOENT, f"{_LIBRARY} is missing: install libseccomp2") from None
    library.seccomp_init.restype = ctypes.c_void_p
    default = _action(profile, "defaultAction", "defaultErrnoRet")
    context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(default)))
    for name in profile.get("architectures") or ():
        _add_architecture(library, context, name)
    for rule in profile.get("syscalls") or ():
        action = _action(rule, "action", "errnoRet")
        if action == default:
            continue
        tests = [
            _Comparison(
                test["index"], _COMPARISONS.index(test["op"]), test.get("value", 0), test.get("valueTwo", 0)
            )
            for test in rule.get("args") or ()
        ]
        for name in rule["names"]:
            number = library.seccomp_syscall_resolve_name(name.encode())
            if number == -1:
                # libseccomp does not know this system call, perhaps because it is too new. Skip it.
                continue
            error = library.seccomp_rule_add_array(
                context, ctypes.c_uint32(action), number, len(tests), (_Comparison * len(tests))(*tests)
            )
            if error:
                raise OSError(-error, f"{name}: {os.strerror(-error)}")
    with open(syscalls.memfd_create("seccomp"), "rb") as exported:
        error = library.seccomp_export_bpf(context, exported.fileno())
        if error:
            raise OSError(-error, os.strerror(-error))
        return os.pread(exported.fileno(), _BYTES_MAX, 0)
