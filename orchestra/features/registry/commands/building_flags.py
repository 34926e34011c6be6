"""The flags for building a container image from a local folder that contains a script or a binary.

A folder can be built without a Dockerfile: its files are then packed into an image, except for those that
.dockerignore or .gitignore excludes. If that image has no base image, its container uses the interpreter and
the libraries that are installed on the node.
"""

from pathlib import Path

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session

BASE = Flag(
    "base", "The base image (default: no base image; the container uses the node's own python3, sh or libc)."
)
INCLUDE = Flag(
    "include", "A path to include even if .dockerignore or .gitignore excludes it, like .env.", type="array"
)
PYTHON = Flag(
    "python",
    "The Python version to build for, such as 3.12 (default: the version in the base image, or else the "
    "versions installed on the nodes).",
)
BUILDER = Flag(
    "builder",
    "The tool that builds the folder's Dockerfile (default: $ORCHESTRA_BUILDER, or the first tool that "
    "works). With --builder=none, the Dockerfile is ignored and the folder's files become the image.",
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
    """Returns the path of --registries, a file with the mirrors and credentials of image registries.

    Raises: UsageError if the flag is given and the file does not exist. The default file may be missing.
    """
    path = Path(session.options.registries)
    if "registries" in session.given_flags and not path.exists():
        raise UsageError(f"--registries: there is no file {path}")
    return path.absolute()
