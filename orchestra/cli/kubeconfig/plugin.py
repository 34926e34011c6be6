"""The credential plugin that a kubeconfig names: `python -m orchestra.cli.kubeconfig.plugin PROFILE`.

It makes sure that the profile's forwarder runs, and then prints the credentials. For a user of `orchestra
login` it also renews the token, and is used even without a forwarder. Each run of kubectl waits for it, so it
imports almost nothing.

Source: Kubernetes, "client-go credential plugins".
"""

import json
import os
import socket
import sys
import time
from typing import Any, Final

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.kubeconfig.profiles import (
    FORWARDER_ADDRESS,
    RENEWAL_SECONDS,
    clients_folder,
    greeting,
    load_profile,
)

API_GROUP: Final = "client.authentication.k8s.io"
# A kubeconfig sets this variable to the version of the ExecCredential that it expects. The default is v1.
VERSION_VARIABLE: Final = "ORCHESTRA_EXEC_CREDENTIAL_VERSION"
_WAIT_SECONDS: Final = 30.0
_ANSWER_BYTES_MAX: Final = 4096
# Windows' process creation flags CREATE_NO_WINDOW and CREATE_NEW_PROCESS_GROUP.
_WINDOWS_DETACH_FLAGS: Final = 0x0800_0200


class PortTaken(OrchestraError):
    """Another program listens on the forwarder's port."""


def ask_forwarder(path: str, port: int, seconds: float = _WAIT_SECONDS) -> str | None:
    """Checks the forwarder of the profile at `path`.

    Returns None if nothing listens on the port, "" if the forwarder reaches a master, and otherwise the
    reason why it does not.

    Raises: PortTaken.
    """
    # Only this profile's forwarder sends the same line back. It then sends the reason why it reaches no
    # master, or nothing.
    hello = greeting(path)
    with socket.socket() as connection:
        # A short timeout, because on Windows connecting to a closed port takes seconds to fail.
        connection.settimeout(0.5)
        if connection.connect_ex((FORWARDER_ADDRESS, port)):
            return None
        connection.settimeout(seconds)
        try:
            connection.sendall(hello)
            with connection.makefile("rb") as answer:
                if answer.readline(len(hello)) == hello:
                    try:
                        return answer.read(_ANSWER_BYTES_MAX).decode(errors="replace")
                    except TimeoutError:
                        return f"no master answers within {seconds:g} s"
            why = "it is no forwarder of this cluster"
        except OSError:
            why = "it does not answer"
    raise PortTaken(
        f"a program listens on {FORWARDER_ADDRESS}:{port}, and {why}: run `orchestra config kubeconfig` again"
    )


def _start_forwarder(path: str) -> None:
    """Starts the forwarder detached from the client's terminal, pipes and working directory."""
    import subprocess

    detach_options: dict[str, Any] = (
        {"creationflags": _WINDOWS_DETACH_FLAGS} if IS_WINDOWS else {"start_new_session": True}
    )
    with open(f"{path}.log", "wb") as log:
        subprocess.Popen(
            [sys.executable, "-P", "-m", "orchestra.cli.kubeconfig.forwarder", path],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=os.path.dirname(path),
            **detach_options,
        )


def _register_client(path: str) -> None:
    """Tells the forwarder not to exit while the client that has run this plugin is alive.

    It creates a file named by the client's pid, in a folder that the forwarder reads. This is for client
    libraries that ignore the credentials' expiry: they never run the plugin again to restart the forwarder.
    """
    if not IS_WINDOWS:
        os.makedirs(clients_folder(path), 0o700, exist_ok=True)
        open(os.path.join(clients_folder(path), str(os.getppid())), "wb").close()


def _wait_for_forwarder(path: str, port: int) -> None:
    """Starts the forwarder if necessary, and waits until it works. Raises: OrchestraError, OSError."""
    deadline = time.monotonic() + _WAIT_SECONDS
    _register_client(path)
    if (problem := ask_forwarder(path, port)) is None:
        _start_forwarder(path)
    while problem is None:
        if time.monotonic() > deadline:
            raise OrchestraError(f"the forwarder to the masters does not start: see {path}.log")
        time.sleep(0.02)
        problem = ask_forwarder(path, port)
    if problem:
        raise OrchestraError(problem)


def credential(path: str) -> dict[str, Any]:
    """Returns the ExecCredential of a profile, once its forwarder works. Raises: OrchestraError, OSError."""
    profile = load_profile(path)
    if profile.port:
        _wait_for_forwarder(path, profile.port)
    token = profile.token
    # This is not the credentials' real expiry. It only makes the client run the plugin again, which restarts
    # the forwarder if it has died.
    run_again_at = time.time() + RENEWAL_SECONDS
    if profile.login_file:
        from orchestra.client.logins import current_login

        login = current_login(profile.login_file, ",".join(profile.masters), profile.authorities.encode())
        token = login.id_token
        run_again_at = min(run_again_at, login.renew_at)
    status = {
        "token": token,
        "clientCertificateData": profile.certificate,
        "clientKeyData": profile.key,
        "expirationTimestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(run_again_at)),
    }
    set_fields = {key: value for key, value in status.items() if value}
    version = os.environ.get(VERSION_VARIABLE) or "v1"
    return {"apiVersion": f"{API_GROUP}/{version}", "kind": "ExecCredential", "status": set_fields}


if __name__ == "__main__":
    try:
        json.dump(credential(sys.argv[1]), sys.stdout)
    except (OrchestraError, OSError) as failure:
        sys.exit(f"orchestra: {failure}")
