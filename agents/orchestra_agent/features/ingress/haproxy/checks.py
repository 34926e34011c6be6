"""Finds the rules and certificates that HAProxy rejects, before they can break its whole configuration.

A snippet is a few lines of configuration that contain a user's text, such as a regular expression from an
Ingress.
"""

import asyncio
import re
import shutil
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.files import error_files
from orchestra_agent.features.ingress.haproxy.folder import write_private
from orchestra_agent.features.ingress.haproxy.global_sections import Version, global_sections
from orchestra_agent.features.ingress.haproxy.plan import Pem
from orchestra_agent.features.ingress.haproxy.policies.tls import SYSTEM_CA_FILE
from orchestra_agent.features.ingress.haproxy.sockets import ProxyError
from orchestra_agent.features.ingress.haproxy.spec import Resource, resource_files
from orchestra_agent.features.ingress.haproxy.system_ca import NO_SYSTEM_BUNDLE, system_bundle

_CHECK_SECONDS: Final = 120
# An alert of `haproxy -c`. The groups are the line number and the reason.
_ALERT: Final = re.compile(r"^\[ALERT\].*?\[check\.cfg:(\d+)\][ :]*(.*)$", re.MULTILINE)
# The alert for an invalid regular expression. The generated configuration wraps the user's expression as
# `(*LIMIT_MATCH=n)^(?:EXPRESSION\E)\z`, perhaps within `(?!)`. The groups are EXPRESSION and the error.
_PATTERN: Final = re.compile(
    r"regex '\(\*LIMIT_MATCH=\d+\)\^(?:\(\?!)?\(\?:(.*)\\E\)\\z\)?' is invalid \(error=(.*), erroffset"
)
# The further wrapping with which `scripts/steps.py` searches for an expression anywhere in a text.
_SCRIPT_PATTERN: Final = re.compile(r"\(\?s:\.\*\?\)\(\?:(.*)\\E\)\)?\(\?s:\.\*\)$")
# The alerts of a HAProxy that is built without Lua, about a global setting or an action of Lua.
_NO_LUA: Final = re.compile(r"unknown keyword '(lua-|tune\.lua\.)|but got 'lua\.")


class ConfigChecker:
    """Runs `haproxy -c` on a configuration with a backend per snippet and a frontend per certificate.

    `folder` has HAProxy's configuration, `program` is the command that runs HAProxy, and `version` is its
    major and minor version.
    """

    def __init__(self, folder: Path, program: Sequence[str], version: Version) -> None:
        # The temporary folder for the files of a check: check.cfg and the files that it refers to.
        self._scratch = folder / "check"
        # HAProxy's working directory during a check. It has a symbolic link to each file in `_scratch`.
        # `_scratch` itself cannot be the working directory. HAProxy runs in a pod, and `folder` may lead
        # through /proc to that pod's volume in another mount namespace. HAProxy calls getcwd(3), which fails
        # in such a directory.
        self._links = folder.with_name(f"{folder.name}-check")
        self._program = program
        self._version = version
        # During a check: the further sections, global settings and files that each snippet needs.
        self._resources: Mapping[str, Collection[Resource]] = {}

    async def rejected(
        self, snippets: Mapping[str, Collection[Resource]], pems: Collection[Pem]
    ) -> dict[str, str]:
        """Returns HAProxy's reason for each rejection, by the snippet's text or the certificate's digest.

        `snippets` maps each snippet to the resources that it needs.
        Raises: ProxyError if HAProxy rejects even a configuration with no snippet or certificate; OSError.
        """
        sections = {snippet: f"backend b{number}\n{snippet}" for number, snippet in enumerate(snippets)}
        for pem in pems:
            sections[pem.digest] = (
                f"frontend f{pem.digest}\n  bind unix@{pem.digest} ssl crt {pem.digest}.pem\n"
            )
        if not sections:
            return {}
        self._resources = snippets
        try:
            await asyncio.to_thread(self._prepare, pems)
            return await self._find_rejected(sections)
        finally:
            self._resources = {}
            for folder in (self._links, self._scratch):
                await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)

    def _prepare(self, pems: Collection[Pem]) -> None:
        self._scratch.mkdir(mode=0o700, exist_ok=True)
        # The configuration refers to these files, such as the proxy's error responses.
        files = {"routes.map": ""} | error_files() | resource_files(self._resources_of(self._resources))
        for name, text in files.items():
            write_private(self._scratch / name, text.encode(errors="surrogateescape"))
        for pem in pems:
            write_private(self._scratch / f"{pem.digest}.pem", pem.content)
        shutil.rmtree(self._links, ignore_errors=True)
        self._links.mkdir(mode=0o700)
        for file in {*self._scratch.iterdir(), self._scratch / "check.cfg"}:
            (self._links / file.name).symlink_to(file)
        bundle = system_bundle()
        if bundle is not None:
            (self._links / SYSTEM_CA_FILE).symlink_to(bundle)

    def _resources_of(self, snippets: Iterable[str]) -> set[Resource]:
        return {each for snippet in snippets for each in self._resources.get(snippet, ())}

    def _head(self, snippets: Iterable[str]) -> str:
        """Returns the proxy's `global` and `defaults` sections, the resources, and a dummy frontend."""
        sections = global_sections(self._version, self._resources_of(snippets), routes.ProxyOptions())
        return sections + "frontend any\n  bind unix@any\n"

    async def _find_rejected(self, sections: Mapping[str, str]) -> dict[str, str]:
        """Returns the reason for each rejected section, by its key: a snippet or a certificate's digest.

        It finds the sections by the line numbers in HAProxy's alerts, or else bisects.
        """
        rejected: dict[str, str] = {}
        while (output := await self._run_check(sections)) is not None:
            # The key of the section to which each line belongs. Line numbers start at 1.
            owners = [None] * (self._head(sections).count("\n") + 1) + [
                key for key, text in sections.items() for _ in range(text.count("\n"))
            ]
            named: dict[str, str] = {}
            # In reverse, so that the first alert about a section wins.
            for line, reason in reversed(_ALERT.findall(output)):
                owner = owners[int(line)] if int(line) < len(owners) else None
                if owner is not None:
                    named[owner] = _reason(reason)
            if not named:
                return rejected | await self._bisect(sections, output)
            rejected |= named
            sections = {key: text for key, text in sections.items() if key not in named}
        return rejected

    async def _bisect(self, sections: Mapping[str, str], output: str) -> dict[str, str]:
        if (general := await self._run_check({})) is not None:
            raise ProxyError(f"HAProxy cannot check a configuration: {_first_alert(general)}")
        items = list(sections.items())
        if len(items) <= 1:
            return dict.fromkeys(sections, _reason(_first_alert(output)))
        middle = len(items) // 2
        return await self._find_rejected(dict(items[:middle])) | await self._find_rejected(
            dict(items[middle:])
        )

    async def _run_check(self, sections: Mapping[str, str]) -> str | None:
        """Checks a configuration with these sections. Returns HAProxy's output, or None if it is valid."""
        text = self._head(sections) + "".join(sections.values())
        await asyncio.to_thread(write_private, self._scratch / "check.cfg", text.encode())
        process = await asyncio.create_subprocess_exec(
            *self._program,
            *("-c", "-C", self._links, "-f", "check.cfg"),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(_CHECK_SECONDS):
                output, _ = await process.communicate()
        except TimeoutError:
            raise ProxyError(f"HAProxy has not checked a configuration within {_CHECK_SECONDS} s") from None
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return output.decode(errors="replace") if process.returncode else None


def _first_alert(output: str) -> str:
    found = re.search(r"^\[ALERT\][^:]*: (.*)$", output, re.MULTILINE)
    return found[1] if found else output.strip()[-300:] or "it has ended without a message"


def _reason(alert: str) -> str:
    """Rewrites HAProxy's alert for users, without the names that only the generated configuration has."""
    if SYSTEM_CA_FILE in alert:
        return NO_SYSTEM_BUNDLE
    if _NO_LUA.search(alert):
        return "it needs Lua, and this node's HAProxy is built without Lua. Install another build of HAProxy"
    if found := _PATTERN.search(alert):
        script_pattern = _SCRIPT_PATTERN.search(found[1])
        pattern = script_pattern[1] if script_pattern else found[1]
        return f"the pattern `{pattern[:100]}` is invalid: {found[2]}"
    alert = re.sub(r"^'bind \S+'( in section '\w+')? : ", "", alert)
    return re.sub(r"( from)?( PEM)?( file)? '[0-9a-f]{32}\.pem'", "", alert).rstrip(".")[:300]
