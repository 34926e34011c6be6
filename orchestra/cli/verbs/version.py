"""Implements `orchestra version`, which prints the Orchestra versions of the command line and the server."""

import platform

from orchestra import __version__
from orchestra.base.errors import ApiError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.session import Session


async def _version(session: Session) -> int:
    session.reject_arguments()
    options = session.options
    if options.output not in ("", *FORMATTERS):
        raise UsageError("--output must be 'yaml' or 'json'")
    local_platform = f"{platform.system().lower()}/{platform.machine()}"
    client = _version_fields(__version__, platform.python_version(), local_platform)
    versions: dict[str, object] = {"clientVersion": client}
    server_error: ApiError | None = None
    if not options.client:
        try:
            server = await session.client.version()
            versions["serverVersion"] = _version_fields(server.version, server.python, server.platform)
        except ApiError as error:
            server_error = error
    if options.output:
        session.write(FORMATTERS[options.output](versions))
    else:
        session.print_line(f"Client Version: v{__version__}")
        if not options.client and server_error is None:
            session.print_line(f"Server Version: v{server.version}")
    if server_error is not None:
        session.warn_all(format_error(server_error))
        return 1
    return 0


def _version_fields(version: str, python: str, platform_name: str) -> dict[str, str]:
    """Returns a version for -o json and yaml, with the field names of `kubectl version`."""
    major, minor = version.split(".")[:2]
    return {
        "major": major,
        "minor": minor,
        "gitVersion": f"v{version}",
        "pythonVersion": python,
        "platform": platform_name,
    }


COMMANDS = (
    Command(
        name="version",
        summary="Print the client's and the server's version.",
        usage="[options]",
        flags=(
            Flag("client", "Print only the client's version, without asking the server.", type="bool"),
            Flag("output", "The output format: json or yaml.", short="o"),
        ),
        examples="orchestra version\norchestra version --client -o json",
        run=_version,
    ),
)
