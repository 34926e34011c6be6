"""Writes the client's configuration file.

Writing is a separate module because every command reads the file, but few write it.
"""

import binascii
import os
import stat
from errno import EACCES, EBUSY, EPERM, EROFS
from typing import TYPE_CHECKING, Any

from orchestra.base.errors import OrchestraError
from orchestra.client.contexts import PEM_KEYS, Config

if TYPE_CHECKING:
    from pathlib import Path


def config_content(config: Config, *, hides_secrets: bool = False) -> dict[str, Any]:
    """Returns the configuration as the data of its YAML file.

    Empty values are left out. With `hides_secrets`, the result is for display: tokens, keys and certificates
    are replaced with placeholders, and an empty `server` or `namespace` is kept.
    """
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
        if context.login_file:
            entry["login"] = os.path.basename(context.login_file)
        contexts[name] = entry if hides_secrets else {key: value for key, value in entry.items() if value}
    return {"current-context": config.current, "contexts": contexts}


def config_text(config: Config) -> str:
    from orchestra.objects.syntax.yaml_writer import yaml_text

    return yaml_text(config_content(config))


def save_config(config: Config) -> None:
    """Writes the configuration file, atomically where possible. A failure raises OrchestraError."""
    from pathlib import Path

    from orchestra.base.system.files import file_to_replace

    data = config_text(config).encode()
    # This resolves symbolic links, because a rename would replace a link and not its target.
    path = file_to_replace(Path(config.path))
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_file(path, data, is_secret=any(each.token or each.key for each in config.contexts.values()))
    except OSError as error:
        raise OrchestraError(f"cannot write the configuration {config.path}: {error.strerror}") from error


def write_file(path: "Path", data: bytes, *, is_secret: bool) -> None:
    """Replaces a user's file, atomically where possible. Raises: OSError.

    A new file is readable only by its owner. With `is_secret`, an existing file is made so too, and
    containers do not see the file.
    """
    if is_secret and path.exists() and path.stat().st_mode & 0o077:
        path.chmod(0o600)
    try:
        _replace(path, data)
    except OSError as error:
        # The folder may be read-only, or the file may be a mount point. Then the file can only be overwritten
        # in place.
        if error.errno not in (EACCES, EPERM, EROFS, EBUSY) or not path.exists():
            raise
        path.write_bytes(data)
    if is_secret:
        from orchestra.base.system import private_paths

        private_paths.record(path)


def _replace(path: "Path", data: bytes) -> None:
    import tempfile

    handle, name = tempfile.mkstemp(dir=path.parent, prefix=".config-")
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(handle)
        if path.exists():
            before = path.stat()
            os.chmod(name, stat.S_IMODE(before.st_mode))
            made = os.stat(name)
            if (before.st_uid, before.st_gid) != (made.st_uid, made.st_gid):
                # Keep the owner, so that a command run with sudo does not give the user's file to root. If
                # chown is not permitted, `write_file` overwrites the file in place.
                os.chown(name, before.st_uid, before.st_gid)
        os.replace(name, path)
    except BaseException:
        os.unlink(name)
        raise
