"""Finds the server and the namespace of a command: flags, environment and configuration file, in this order.

It also writes that file.
"""

import binascii
import os
import stat
from collections.abc import Mapping
from errno import EACCES, EBUSY, EPERM, EROFS
from typing import TYPE_CHECKING, Any, NamedTuple

from orchestra.base import pod_account
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.client.contexts import PEM_KEYS, Config, Context, load_config
from orchestra.client.credentials import DEFAULT_SERVER, Credentials, find_credentials, of_context, pod_file

if TYPE_CHECKING:
    from pathlib import Path

DEFAULT_NAMESPACE = "default"


class Settings(NamedTuple):
    """The server and the namespace of one command.

    namespace_given: it comes from -n, so manifests must not name another one. server_named: False for the
    default address, where `orchestra up` and `orchestra master` listen.
    """

    server: str
    namespace: str
    namespace_given: bool = False
    server_named: bool = True


def config_content(config: Config, *, hides_secrets: bool = False) -> dict[str, Any]:
    """The configuration as its file has it."""
    contexts = {}
    for name, context in config.contexts.items():
        entry = {"server": context.server, "namespace": context.namespace}
        for key, pem in zip(PEM_KEYS, (context.authorities, context.certificate, context.key), strict=True):
            if pem:
                entry[key] = (
                    "DATA+OMITTED" if hides_secrets else binascii.b2a_base64(pem, newline=False).decode()
                )
        if context.token:
            entry["token"] = "REDACTED" if hides_secrets else context.token
        contexts[name] = entry if hides_secrets else {key: value for key, value in entry.items() if value}
    return {"current-context": config.current, "contexts": contexts}


def config_text(config: Config) -> str:
    """The text of its file."""
    from orchestra.objects.syntax.yaml_writer import yaml_text

    return yaml_text(config_content(config))


def save_config(config: Config) -> None:
    """Writes the configuration file atomically where possible.

    Raises: OrchestraError if it cannot be written.
    """
    from pathlib import Path

    from orchestra.base.files import file_to_replace

    data = config_text(config).encode()
    path = file_to_replace(Path(config.path))
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if (
            any(each.token or each.key for each in config.contexts.values())
            and path.exists()
            and path.stat().st_mode & 0o077
        ):
            path.chmod(0o600)
        try:
            _replace(path, data)
        except OSError as error:
            # The folder may be read-only, or the file a mount: then only its content can be replaced.
            if error.errno not in (EACCES, EPERM, EROFS, EBUSY) or not path.exists():
                raise
            path.write_bytes(data)
    except OSError as error:
        raise OrchestraError(f"cannot write the configuration {config.path}: {error.strerror}") from error


def _replace(path: "Path", data: bytes) -> None:
    import tempfile

    handle, name = tempfile.mkstemp(dir=path.parent, prefix=".config-")
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(data)
        if path.exists():
            before = path.stat()
            os.chmod(name, stat.S_IMODE(before.st_mode))
            if (before.st_uid, before.st_gid) != (os.geteuid(), os.getegid()):
                # With sudo the owner stays the same. Without permission the caller writes to the file.
                os.chown(name, before.st_uid, before.st_gid)
        os.replace(name, path)
    except BaseException:
        os.unlink(name)
        raise


def with_context(config: Config, name: str, server: str | None, namespace: str | None) -> Config:
    """The configuration with a context added or changed; None keeps a value."""
    before = config.contexts.get(name, Context())
    changed = before._replace(
        server=before.server if server is None else server,
        namespace=before.namespace if namespace is None else namespace,
    )
    return config._replace(contexts={**config.contexts, name: changed})


def settle(
    *, server: str = "", namespace: str = "", context: str = "", environment: Mapping[str, str] = os.environ
) -> Settings:
    """The settings of one command: flags, else the environment, else the file's context, else the defaults.

    Raises: UsageError for an unknown context.
    """
    config = load_config(environment)
    wanted = context or config.current
    if wanted and wanted not in config.contexts:
        known = ", ".join(config.contexts) or "none"
        raise UsageError(f'context "{wanted}" does not exist in {config.path} (it has: {known})')
    chosen = config.contexts.get(wanted, Context())
    from_environment = "" if context else environment.get("ORCHESTRA_SERVER", "")
    named = server or from_environment or chosen.server or pod_file(pod_account.SERVER, environment)
    return Settings(
        named or DEFAULT_SERVER,
        namespace or chosen.namespace or pod_file(pod_account.NAMESPACE, environment) or DEFAULT_NAMESPACE,
        bool(namespace),
        bool(named),
    )


def credentials_of(options: Any, server: str) -> Credentials:
    """The credentials that a client finds, unless flags name others. Raises: OrchestraError."""
    found = (
        of_context(load_config().contexts[options.context]) if options.context else find_credentials(server)
    )
    return with_flags(found, options)._replace(
        as_user=getattr(options, "as"), as_groups=tuple(options.as_group)
    )


def with_flags(credentials: Credentials, options: Any) -> Credentials:
    """Raises: OrchestraError."""
    return credentials.overridden(
        options.certificate_authority, options.client_certificate, options.client_key, options.token
    )
