"""The flags of commands that build images."""

from pathlib import Path

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session

BASE = Flag("base", "The image to build on (default: none, the program uses the node's python3, sh or libc).")
INCLUDE = Flag("include", "A path in the folder to send although it is ignored, such as .env.", shape="array")
PYTHON = Flag(
    "python", "The nodes' version of Python, such as 3.12 (default: the base's, or what each node reports)."
)
BUILDER = Flag(
    "builder",
    "What builds the folder's Dockerfile; none sends the folder without reading it (default: "
    "$ORCHESTRA_BUILDER, or the first that works).",
    default="auto",
    choices=("auto", "docker", "podman", "buildah", "none"),
)
PLATFORM = Flag(
    "platform",
    "What to build for, such as linux/arm64,linux/amd64 (default: the binary's platform, or else those of "
    "the cluster's nodes).",
    shape="list",
)


def registries_file(session: Session) -> Path:
    """Only the default may be missing. Raises: UsageError."""
    path = Path(session.options.registries)
    if "registries" in session.given and not path.exists():
        raise UsageError(f"--registries: there is no file {path}")
    return path.absolute()
