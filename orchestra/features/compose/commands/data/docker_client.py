"""A small client for Docker's Engine API. Import it only if there is an engine: `http.client` loads slowly.

It opens a Unix socket itself, and leaves other addresses, with their SSH and TLS, to the `docker` command.
"""

import http.client
import json
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple
from urllib.parse import quote, urlencode

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.compose.commands.data.engine import UNIX
from orchestra.features.compose.commands.data.model import DockerContainer, DockerVolume

_JSON_BYTES_MAX: Final = 64 << 20


class DockerError(OrchestraError):
    """The engine has refused a request, or cannot be reached. `status` is 0 if it has not answered."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class EngineFacts(NamedTuple):
    # The host name of the engine's machine.
    host_name: str
    # Whether it runs as an ordinary user, or in a virtual machine of Docker Desktop.
    is_enclosed: bool
    # With `userns-remap`, the user and the group on the host that stand for a container's root.
    root_ids: tuple[int, int]


class _Connection(http.client.HTTPConnection):
    def __init__(self, address: str, timeout_seconds: float) -> None:
        super().__init__("docker", timeout=timeout_seconds)
        self._address = address
        self._relay: subprocess.Popen[bytes] | None = None

    def connect(self) -> None:
        if self._address.startswith(UNIX):
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.settimeout(self.timeout)
            self.sock.connect(self._address.removeprefix(UNIX))
            return
        self.end_relay()
        self.sock, other_end = socket.socketpair()
        self.sock.settimeout(self.timeout)
        with other_end:
            # In a session of its own, ssh cannot ask for a password on the user's terminal.
            self._relay = subprocess.Popen(
                ["docker", "system", "dial-stdio"],
                stdin=other_end.fileno(),
                stdout=other_end.fileno(),
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )

    def end_relay(self) -> None:
        if self._relay is not None:
            self._relay.kill()
            self._relay.wait()


class DockerClient:
    """Makes one request at a time. A silence of `timeout_seconds` ends it. Methods raise DockerError."""

    def __init__(self, address: str, timeout_seconds: float) -> None:
        self.address = address
        self._connection = _Connection(address, timeout_seconds)

    def close(self) -> None:
        """Also ends a request that a thread is waiting for."""
        if self._connection.sock is not None:
            with suppress(OSError):
                self._connection.sock.shutdown(socket.SHUT_RDWR)
        self._connection.close()
        self._connection.end_relay()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            self._connection.close()
            raise DockerError(f"Docker at {self.address} does not answer") from None
        except (OSError, http.client.HTTPException, ValueError, KeyError, TypeError, AttributeError) as error:
            self._connection.close()
            reason = error.strerror if isinstance(error, OSError) and error.strerror else repr(error)
            raise DockerError(f"cannot use Docker at {self.address}: {reason:.200}") from None

    @contextmanager
    def response(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Iterator[http.client.HTTPResponse]:
        """Yields a successful response. It blocks."""
        with self._errors():
            self._connection.request(
                method,
                f"{quote(path, safe='/:@')}?{urlencode(query or {})}",
                None if body is None else json.dumps(body),
                {"Content-Type": "application/json"},
            )
            response = self._connection.getresponse()
            if response.status >= 400:
                message = json.loads(response.read(_JSON_BYTES_MAX))["message"]
                raise DockerError(f"Docker says: {message:.500}", response.status)
            try:
                yield response
            finally:
                if not response.isclosed():
                    # The rest of this response would be taken for the next one.
                    self._connection.close()

    async def call(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Any:
        """Returns the JSON of a response, or None if it has no body."""

        def call() -> Any:
            with self.response(method, path, query, body) as response:
                return json.loads(response.read(_JSON_BYTES_MAX) or "null")

        return await in_daemon_thread(call)

    async def containers(self) -> list[DockerContainer]:
        """Returns all containers, also the stopped ones."""
        listed = await self.call("GET", "/containers/json", {"all": "true"})
        with self._errors():
            return list(map(DockerContainer.from_json, listed))

    async def volumes(self) -> dict[str, DockerVolume]:
        listed = await self.call("GET", "/volumes")
        with self._errors():
            return {each.name: each for each in map(DockerVolume.from_json, listed["Volumes"] or ())}

    async def facts(self) -> EngineFacts:
        info = await self.call("GET", "/info")
        with self._errors():
            options = info.get("SecurityOptions") or ()
            is_enclosed = "name=rootless" in options or "Docker Desktop" in info["OperatingSystem"]
            # Such an engine keeps its files in a folder that is named UID.GID.
            ids = info["DockerRootDir"].rpartition("/")[2] if "name=userns" in options else "0.0"
            uid, gid = map(int, ids.split("."))
            return EngineFacts(info["Name"], is_enclosed, (uid, gid))

    async def restart_policy(self, container: DockerContainer) -> str:
        """Returns a policy such as `always`, or `no`."""
        details = await self.call("GET", f"/containers/{container.id}/json")
        with self._errors():
            return str(details["HostConfig"]["RestartPolicy"]["Name"] or "no")

    async def save_image(self, image: str, path: Path) -> None:
        """Writes what `docker save` prints to a file."""

        def save(file: BinaryIO) -> None:
            with self.response("GET", f"/images/{image}/get") as response:
                shutil.copyfileobj(response, file, 1 << 20)

        with path.open("wb") as file:
            await in_daemon_thread(partial(save, file))
