"""The command COPY_COMMAND, with which an agent copies the files of a container with Docker options.

It is requested like any other command, so it needs the permission `pods/exec`, but no program in the image,
and the container need not run. The data is a tar archive on standard input or output. The arguments are:

    get PATH links|follow any|directory|file    the last word is what PATH must be; see `source_name`
    put PATH NAME directory|file                copies the archive's entry ROOT, whose name was NAME, to PATH
    extract PATH                                unpacks any archive into the directory PATH

Source: `docker cp --help`, and the reference of `docker container cp`.
"""

from typing import Final, Literal

# The name that stands for all of a directory's entries, and not the directory itself.
CONTENTS: Final = "."
# The name of the copied file or directory in an archive for `put`.
ROOT: Final = "root"

FileType = Literal["directory", "file", "missing"]


def source_name(path: str) -> str:
    """Returns the name that a copy of `path` gets in an existing directory. `path` has forward slashes."""
    name = path.rstrip("/").rpartition("/")[2]
    return CONTENTS if name in ("", ".", "..") else name


def required_type(destination: str, found: FileType) -> Literal["any", "directory", "file"]:
    """Returns what may be copied to a path at which `found` is. Only a directory may create `new/`."""
    if found == "missing" and destination.endswith(("/", "/.")):
        return "directory"
    return "file" if found == "file" else "any"
