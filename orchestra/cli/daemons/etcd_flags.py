"""The flags of `orchestra master` for a store on an etcd cluster."""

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
_FORM: Final = '"etcd://HOST:PORT,HOST:PORT,..." (with TLS "https://HOST:PORT,...")'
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


def etcd_of(options: Any, given: set[str]) -> tuple[tuple[str, ...], EtcdAccess]:
    """The addresses of the etcd cluster, none for the embedded store, and the access to it.

    Raises: UsageError.
    """
    store = options.store
    if store == EMBEDDED:
        for flag in (*_TLS_FILES, "etcd-user", "etcd-password-file"):
            if flag in given:
                raise UsageError(f"--{flag} goes with --store=etcd://HOST:PORT")
        return (), OPEN_ACCESS
    if not store.startswith(_SCHEMES):
        raise UsageError(f'--store is "{EMBEDDED}" or {_FORM}, got "{store}"')
    # An address without a scheme has the scheme of the previous one.
    scheme = ""
    schemes = set()
    found = []
    for part in filter(None, map(str.strip, store.split(","))):
        scheme = next((each for each in _SCHEMES if part.startswith(each)), scheme)
        schemes.add(scheme)
        if address := part.removeprefix(scheme).removesuffix("/"):
            found.append(check_address(address))
    if not found:
        raise UsageError(f"--store={store} names no address: {_FORM}")
    if len(schemes) > 1:
        raise UsageError(f"--store={store} mixes {' and '.join(sorted(schemes))}: use one for all members")
    return tuple(found), _access(options, scheme, [flag for flag in _TLS_FILES if flag in given])


def _access(options: Any, scheme: str, files: list[str]) -> EtcdAccess:
    if files and scheme == "http://":
        raise UsageError(f"--{files[0]} is for TLS: use --store=https://HOST:PORT")
    if bool(options.etcd_certfile) != bool(options.etcd_keyfile):
        raise UsageError("--etcd-certfile and --etcd-keyfile need each other")
    user, password = _user(options, os.environ)
    tls = bool(files) or scheme == "https://"
    return EtcdAccess(
        tls=tls,
        authorities=_authorities(options.etcd_cafile) if tls else b"",
        certificate=_read("--etcd-certfile", options.etcd_certfile),
        key=_key(options.etcd_certfile, options.etcd_keyfile),
        user=user,
        password=password,
    )


def _authorities(path: str) -> bytes:
    # By default the authorities that the machine trusts.
    path = path or ssl.get_default_verify_paths().cafile or ""
    data = _read("--etcd-cafile", path)
    if data:
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(
                cadata=data.decode(errors="replace")
            )
        except ssl.SSLError as error:
            raise UsageError(f"--etcd-cafile: {path} holds no certificate in PEM") from error
    return data


def _key(certificate: str, key: str) -> bytes:
    data = _read("--etcd-keyfile", key)
    if data:
        try:
            # An empty password: OpenSSL would ask the terminal for one.
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(certificate, key, password="")
        except ssl.SSLError as error:
            raise UsageError(
                f"--etcd-keyfile: {key} is not the key of the certificate in {certificate}, both in PEM and "
                "the key without a password"
            ) from error
    return data


def _user(options: Any, environment: Mapping[str, str]) -> tuple[str, str]:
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
