"""The flags with which `orchestra master` stores the cluster's state in an external etcd cluster."""

import os
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from orchestra.aio.rpc.channel import check_address
from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.store.kv.etcd_access import OPEN_ACCESS, EtcdAccess

EMBEDDED: Final = "embedded"
PASSWORD_VARIABLE: Final = "ORCHESTRA_ETCD_PASSWORD"
_STORE_SYNTAX: Final = '"etcd://HOST:PORT,HOST:PORT,..." (with TLS "https://HOST:PORT,...")'
_SCHEMES: Final = ("etcd://", "http://", "https://")
_TLS_FILES: Final = ("etcd-cafile", "etcd-certfile", "etcd-keyfile")

FLAGS = (
    Flag(
        "store",
        "The store of the cluster's state: embedded, or an etcd cluster (etcd://HOST:PORT,HOST:PORT,..., or "
        "https://HOST:PORT,... with TLS).",
        default=EMBEDDED,
    ),
    Flag("etcd-cafile", "The certificate authorities of the etcd cluster (PEM)."),
    Flag("etcd-certfile", "This master's certificate for the etcd cluster (PEM)."),
    Flag("etcd-keyfile", "The key of --etcd-certfile (PEM)."),
    Flag(
        "etcd-user",
        f"The user at the etcd cluster. Its password is in --etcd-password-file or ${PASSWORD_VARIABLE}. "
        "NAME:PASSWORD works too, but is visible in the list of processes.",
    ),
    Flag("etcd-password-file", "The file with the password of --etcd-user."),
)


def etcd_settings(options: Any, given_flags: set[str]) -> tuple[tuple[str, ...], EtcdAccess]:
    """Returns etcd's addresses (none for the embedded store), and the TLS files and login to connect with.

    Raises: UsageError.
    """
    store = options.store
    if store == EMBEDDED:
        for flag in (*_TLS_FILES, "etcd-user", "etcd-password-file"):
            if flag in given_flags:
                raise UsageError(f"--{flag} goes with --store=etcd://HOST:PORT")
        return (), OPEN_ACCESS
    if not store.startswith(_SCHEMES):
        raise UsageError(f'--store is "{EMBEDDED}" or {_STORE_SYNTAX}, got "{store}"')
    # An address without a scheme has the scheme of the previous one.
    scheme = ""
    schemes = set()
    addresses = []
    for part in filter(None, map(str.strip, store.split(","))):
        scheme = next((each for each in _SCHEMES if part.startswith(each)), scheme)
        schemes.add(scheme)
        if address := part.removeprefix(scheme).removesuffix("/"):
            addresses.append(check_address(address))
    if not addresses:
        raise UsageError(f"--store={store} names no address: {_STORE_SYNTAX}")
    if len(schemes) > 1:
        raise UsageError(f"--store={store} mixes {' and '.join(sorted(schemes))}: use one for all members")
    return tuple(addresses), _access(options, scheme, [flag for flag in _TLS_FILES if flag in given_flags])


def _access(options: Any, scheme: str, tls_flags: list[str]) -> EtcdAccess:
    """Returns the TLS settings and the login. `tls_flags` names those of _TLS_FILES that the user has set."""
    if tls_flags and scheme == "http://":
        raise UsageError(f"--{tls_flags[0]} is for TLS: use --store=https://HOST:PORT")
    if bool(options.etcd_certfile) != bool(options.etcd_keyfile):
        raise UsageError("--etcd-certfile and --etcd-keyfile need each other")
    user, password = _user_and_password(options, os.environ)
    # The scheme etcd:// uses TLS only if one of the TLS flags is set.
    tls = bool(tls_flags) or scheme == "https://"
    return EtcdAccess(
        tls=tls,
        authorities=_read_authorities(options.etcd_cafile) if tls else b"",
        certificate=_read("--etcd-certfile", options.etcd_certfile),
        key=_read_key(options.etcd_certfile, options.etcd_keyfile),
        user=user,
        password=password,
    )


def _read_authorities(path: str) -> bytes:
    # By default, use the certificate authorities that the machine trusts.
    path = path or ssl.get_default_verify_paths().cafile or ""
    data = _read("--etcd-cafile", path)
    if data:
        try:
            # `cadata` must be ASCII, but the comments in a bundle often are not.
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(
                cadata=data.decode("ascii", "ignore")
            )
        except (ssl.SSLError, ValueError) as error:
            raise UsageError(f"--etcd-cafile: {path} holds no certificate in PEM") from error
    return data


def _read_key(certificate_path: str, key_path: str) -> bytes:
    data = _read("--etcd-keyfile", key_path)
    if data:
        try:
            # Without the empty password, OpenSSL would ask for one on the terminal if the key is encrypted.
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(certificate_path, key_path, password="")
        except ssl.SSLError as error:
            raise UsageError(
                f"--etcd-keyfile: {key_path} is not the key of the certificate in {certificate_path}, both "
                "in PEM and the key without a password"
            ) from error
    return data


def _user_and_password(options: Any, environment: Mapping[str, str]) -> tuple[str, str]:
    user, colon, password = options.etcd_user.partition(":")
    if options.etcd_password_file:
        if colon:
            raise UsageError("--etcd-user has a password and --etcd-password-file too: use one of them")
        data = _read("--etcd-password-file", options.etcd_password_file)
        try:
            password = data.decode().rstrip("\r\n")
        except UnicodeDecodeError as error:
            raise UsageError(f"--etcd-password-file: {options.etcd_password_file} is not text") from error
    elif not colon:
        password = environment.get(PASSWORD_VARIABLE, "") if user else ""
    if user and not password:
        raise UsageError(
            f"--etcd-user={user} has no password: name a file that holds it with --etcd-password-file, or "
            f"set {PASSWORD_VARIABLE}"
        )
    if password and not user:
        raise UsageError("--etcd-password-file goes with --etcd-user")
    return user, password


def _read(flag: str, path: str) -> bytes:
    if not path:
        return b""
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise UsageError(f"{flag}: {path} cannot be read: {error.strerror}") from error
