"""Parses /proc/PID/mountinfo, the kernel's table of a process's mounts.

Paths are decoded with `os.fsdecode`, so that a path with any bytes can be passed back to the kernel.

Source: proc_pid_mountinfo(5); the kernel's fs/proc_namespace.c.
"""

import os

SELF_MOUNTINFO = "/proc/self/mountinfo"
# The kernel appends this to the root of a bind mount whose source was removed. No real path has "//".
_DELETED = b"//deleted"
# The optional fields come after this many fixed ones, and end with a field "-".
_FIXED_FIELDS = 6


class Mount:
    """One line of mountinfo. Raises: ValueError if the line is incomplete."""

    __slots__ = ("device", "id", "point", "root", "source", "super_options", "tags", "type")

    def __init__(self, line: bytes) -> None:
        # Split at each single space, because the mount's source may be an empty field.
        fields = line.split(b" ")
        end = fields.index(b"-", _FIXED_FIELDS)
        type_, source, *options = fields[end + 1 :]
        self.id = int(fields[0])
        # As "MAJOR:MINOR".
        self.device = _unescape(fields[2])
        # The directory or file that is mounted, as a path within its own file system.
        self.root = _unescape(fields[3].removesuffix(_DELETED))
        # The mount point.
        self.point = _unescape(fields[4])
        # The optional fields, such as "shared:1".
        self.tags = [_unescape(each) for each in fields[_FIXED_FIELDS:end]]
        self.type = _unescape(type_)
        self.source = _unescape(source)
        # Some network file systems do not escape the spaces in their options.
        self.super_options = [_unescape(each) for each in b" ".join(options).split(b",")]

    @property
    def is_shared(self) -> bool:
        """Whether mounts below this one propagate to and from its copies."""
        return any(tag.startswith("shared:") for tag in self.tags)


def _unescape(field: bytes) -> str:
    """Decodes a field, in which a backslash and three octal digits stand for one byte."""
    if b"\\" not in field:
        return os.fsdecode(field)
    first, *rest = field.split(b"\\")
    decoded = bytearray(first)
    for part in rest:
        digits = part[:3]
        if len(digits) == 3 and not digits.strip(b"01234567") and digits <= b"377":
            decoded += bytes([int(digits, 8)]) + part[3:]
        else:
            decoded += b"\\" + part
    return os.fsdecode(bytes(decoded))


def printable(path: str) -> str:
    """Returns a path as valid UTF-8, for use in a message."""
    return os.fsencode(path).decode(errors="backslashreplace")


def parse(table: bytes) -> list[Mount]:
    """Returns the mounts in the content of a mountinfo file, in their order."""
    mounts = []
    for line in table.split(b"\n"):
        try:
            mounts.append(Mount(line))
        except ValueError:
            # Skip the empty last line, and fragments of lines: a mount option may contain a raw newline.
            continue
    return mounts


def read(file: str | int = SELF_MOUNTINFO) -> list[Mount]:
    """Reads mountinfo from a path, or from the start of a descriptor, which stays open. Raises: OSError."""
    with open(file, "rb", buffering=0, closefd=isinstance(file, str)) as table:
        table.seek(0)
        return parse(table.read())


def mount_id(path: str) -> int:
    """Returns the `Mount.id` of the mount on which a path lies. Raises: OSError."""
    fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        with open(f"/proc/self/fdinfo/{fd}", "rb") as info:
            return int(info.read().partition(b"mnt_id:")[2].split()[0])
    finally:
        os.close(fd)


def mount_of(path: str) -> Mount | None:
    """Returns the mount on which a path lies, or None if that is outside this process's root.

    Raises: OSError.
    """
    wanted = mount_id(path)
    return next((mount for mount in read() if mount.id == wanted), None)
