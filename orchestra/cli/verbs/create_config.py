"""Implements `orchestra create configmap` and `create secret`, which build objects from literals and files.

They take the same flags as kubectl's.
"""

import ssl

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, SHOW_MANAGED_FIELDS, VALIDATE, Flag
from orchestra.cli.resources import config_sources as sources
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.pb import core

_DOCKER_HUB_URL = "https://index.docker.io/v1/"
_DOCKER_DATA_KEY = ".dockerconfigjson"


async def _create_object(session: Session, obj: core.ConfigMap | core.Secret) -> int:
    if session.options.append_hash:
        obj.metadata.name += f"-{sources.content_hash(obj)}"
    printer = ChangePrinter(session)
    await printer.create(obj)
    printer.finish()
    return 0


def _read_data(session: Session, kind_name: str) -> dict[str, bytes]:
    """Returns the keys and values of --from-literal, --from-file and --from-env-file.

    `kind_name` is "ConfigMap" or "Secret".
    """
    options = session.options
    return sources.collect_values(
        kind_name,
        literals=options.from_literal,
        files=options.from_file,
        env_files=options.from_env_file,
        environment=sources.environment(),
        warn=session.warn,
    )


async def _create_config_map(session: Session) -> int:
    return await _create_object(
        session, sources.config_map(session.single_argument("NAME"), _read_data(session, "ConfigMap"))
    )


async def _create_generic_secret(session: Session) -> int:
    values = _read_data(session, "Secret")
    return await _create_object(
        session, sources.secret(session.single_argument("NAME"), session.options.type, values)
    )


async def _create_tls_secret(session: Session) -> int:
    cert_path = session.options.cert
    key_path = session.options.key
    if not cert_path or not key_path:
        raise UsageError("key and cert must be specified")
    values = {"tls.crt": sources.read_file(cert_path), "tls.key": sources.read_file(key_path)}
    _check_key_pair(cert_path, key_path)
    return await _create_object(
        session, sources.secret(session.single_argument("NAME"), "kubernetes.io/tls", values)
    )


def _check_key_pair(cert_path: str, key_path: str) -> None:
    """Checks that two PEM files hold a certificate and its unencrypted private key. Raises: UsageError."""

    # OpenSSL calls this to get the password of an encrypted key. Without it, OpenSSL would prompt for one.
    def reject_encrypted_key() -> str:
        raise UsageError(f"the key in {key_path} is encrypted: a secret needs it in plain PEM")

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(cert_path, key_path, reject_encrypted_key)
    except ssl.SSLError as error:
        if "MISMATCH" in str(error):
            raise UsageError(
                f"the private key in {key_path} does not match the certificate in {cert_path}"
            ) from None
        raise UsageError(
            f"{cert_path} and {key_path} are not a certificate and its private key, both in PEM"
        ) from None


async def _create_docker_registry_secret(session: Session) -> int:
    options = session.options
    if options.from_file:
        values = sources.collect_values(
            "Secret", literals=(), files=options.from_file, env_files=(), environment={}, warn=session.warn
        )
        if list(values) != [_DOCKER_DATA_KEY]:
            raise UsageError(
                f"--from-file must give the one key {_DOCKER_DATA_KEY}: --from-file={_DOCKER_DATA_KEY}=PATH"
            )
    elif options.docker_username and options.docker_password and options.docker_server:
        config = sources.docker_config(
            options.docker_server, options.docker_username, options.docker_password, options.docker_email
        )
        values = {_DOCKER_DATA_KEY: config}
    else:
        raise UsageError(
            "either --from-file or the combination of --docker-username, --docker-password and "
            "--docker-server is required"
        )
    return await _create_object(
        session, sources.secret(session.single_argument("NAME"), "kubernetes.io/dockerconfigjson", values)
    )


_COMMON_FLAGS = (
    DRY_RUN,
    OUTPUT,
    SHOW_MANAGED_FIELDS,
    FIELD_MANAGER,
    VALIDATE,
    Flag("append-hash", "Add a hash of the content to the name.", type="bool"),
)
_FROM_FILE = Flag("from-file", "A file (its name is the key), KEY=FILE, or a folder with files.", type="list")
_DATA_FLAGS = (
    *_COMMON_FLAGS,
    _FROM_FILE,
    # An "array" is not split at commas, so a literal may contain them.
    Flag("from-literal", "A key with its value (KEY=VALUE).", type="array"),
    Flag("from-env-file", "A file with a line KEY=VALUE for each key.", type="list"),
)

CONFIG_MAP_COMMANDS = tuple(
    Command(
        f"create {word}",
        "Create a configmap from files or literals.",
        "NAME [--from-file=[KEY=]SOURCE] [--from-literal=KEY=VALUE] [--from-env-file=FILE] [options]",
        _DATA_FLAGS,
        """
        # From the files of a folder, a file with another key, and two literals
        orchestra create configmap web --from-file=conf/
        orchestra create configmap web --from-file=nginx.conf=local.conf
        orchestra create configmap web --from-literal=mode=fast --from-literal=level=2
        # Only print a manifest
        orchestra create configmap web --from-file=conf/ --dry-run=client -o yaml
        """,
        _create_config_map,
    )
    for word in ("configmap", "cm")
)

SECRET_COMMAND = Command(
    "create secret",
    "Create a secret from files or literals.",
    "(generic | tls | docker-registry) NAME [options]",
    commands=(
        Command(
            "create secret generic",
            "Create a secret from files or literals.",
            "NAME [--type=TYPE] [--from-file=[KEY=]SOURCE] [--from-literal=KEY=VALUE] [options]",
            (*_DATA_FLAGS, Flag("type", "The type of the secret, such as Opaque.")),
            """
            # From files: literals would be stored in the shell's history
            orchestra create secret generic db --from-file=password=./password
            orchestra create secret generic db --from-env-file=db.env
            """,
            _create_generic_secret,
        ),
        Command(
            "create secret tls",
            "Create a TLS secret from a certificate and its private key.",
            "NAME --cert=FILE --key=FILE [options]",
            (
                *_COMMON_FLAGS,
                Flag("cert", "The file with the certificate, in PEM."),
                Flag("key", "The file with the unencrypted private key, in PEM."),
            ),
            "orchestra create secret tls web --cert=web.crt --key=web.key",
            _create_tls_secret,
        ),
        Command(
            "create secret docker-registry",
            "Create a secret for an image registry.",
            "NAME --docker-username=NAME --docker-password=PASSWORD [--docker-server=URL] [options]",
            (
                *_COMMON_FLAGS,
                _FROM_FILE,
                Flag("docker-username", "The user name at the registry."),
                Flag("docker-password", "The password at the registry."),
                Flag("docker-email", "The user's e-mail address."),
                Flag("docker-server", "The registry's URL.", default=_DOCKER_HUB_URL),
            ),
            "orchestra create secret docker-registry hub --from-file=.dockerconfigjson=config.json",
            _create_docker_registry_secret,
        ),
    ),
)
