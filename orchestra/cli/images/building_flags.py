"""The flags for building a container image from a local folder, whose program may be a script or a binary.

`orchestra push` (which uploads the image to a cluster) and `orchestra up` (which starts a local cluster) have
them. A flag of the type "array" may be repeated, and one of the type "list" is also split at commas.

A folder can be built without a Dockerfile: its files are then packed into an image, except for those that
.dockerignore or .gitignore excludes. If that image has no base image, its container uses the interpreter and
the libraries that are installed on the node.
"""

from pathlib import Path

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session

BASE = Flag("base", "The image to build on (default: none, the program uses the node's python3, sh or libc).")
INCLUDE = Flag(
    "include", "A path in the folder to include although it is ignored, such as .env.", type="array"
)
PYTHON = Flag(
    "python", "The Python version to build for, such as 3.12 (default: the base image's, or each node's)."
)
BUILDER = Flag(
    "builder",
    "The tool that builds the folder's Dockerfile; none packs the folder and ignores the Dockerfile "
    "(default: $ORCHESTRA_BUILDER, or the first tool that works).",
    default="auto",
    choices=("auto", "docker", "podman", "buildah", "none"),
)
PLATFORM = Flag(
    "platform",
    "The platforms to build for, such as linux/arm64,linux/amd64 (default: the binary's platform, or else "
    "those of the cluster's nodes).",
    type="list",
)


def registries_file(session: Session) -> Path:
    """Returns the path of --registries, the file with the mirrors and credentials of registries.

    Raises: UsageError if the flag is given and the file does not exist. The default file may be missing.
    """
    path = Path(session.options.registries)
    if "registries" in session.given_flags and not path.exists():
        raise UsageError(f"--registries: there is no file {path}")
    return path.absolute()
