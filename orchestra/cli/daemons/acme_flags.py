"""The flags for getting TLS certificates from an ACME certificate authority, such as Let's Encrypt.

They apply to the public host names of Ingresses and Gateways. `orchestra up` takes the same flags as
`orchestra master`, and passes them on to the masters that it starts.
"""

import os
import re
import ssl
from pathlib import Path
from typing import Any, Final

from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.security.pki.acme_settings import AcmeSettings

LETS_ENCRYPT: Final = "https://acme-v02.api.letsencrypt.org/directory"
_ENV_VAR: Final = "ORCHESTRA_ACME_DIRECTORY"


def _check_directory(text: str) -> None:
    if text != "off" and not re.fullmatch(r"https://[\w.:\[\]-]{1,100}(/[!-~]{0,140})?", text, re.ASCII):
        raise UsageError(f"--acme-directory takes off, or a URL such as {LETS_ENCRYPT}")


FLAGS = (
    Flag(
        "acme-directory",
        "The directory URL of the ACME server that issues certificates for public host names, or off. "
        "Ordering a certificate accepts that server's terms of service "
        f"(default: ${_ENV_VAR}, else Let's Encrypt).",
        check=_check_directory,
    ),
    Flag("acme-ca-file", "CA certificates that verify the ACME server's TLS (PEM; default: the machine's)."),
    Flag("acme-email", "An address at which the ACME authority can reach you (default: none)."),
    Flag(
        "acme-eab-file",
        "A file with KEY_ID:HMAC_KEY, for an ACME server that requires External Account Binding.",
    ),
    Flag(
        "acme-unlimited",
        "Do not keep orders within Let's Encrypt's rate limits. Use it with your own ACME server.",
        type="bool",
    ),
)


def _read_account_binding(path: str) -> tuple[str, str]:
    """Reads the key ID and the HMAC key of an external account binding (EAB)."""
    from orchestra.objects.syntax.encodings import decode_file

    try:
        with open(path, "rb") as file:
            text = decode_file(file.read(4096), path)
    except OSError as error:
        raise UsageError(f"--acme-eab-file: cannot read {path}: {error.strerror}") from None
    found = re.fullmatch(r"([!-~]+):([\w-]+=*)", text.strip(), re.ASCII)
    if found is None:
        raise UsageError(
            f"--acme-eab-file: {path} must hold one line KEY_ID:HMAC_KEY, with the key in base64url"
        )
    return found[1], found[2]


def acme_settings(options: Any) -> AcmeSettings | None:
    """Returns the settings that these flags describe, or None if ACME is off. Raises: UsageError."""
    directory = options.acme_directory or os.environ.get(_ENV_VAR) or LETS_ENCRYPT
    _check_directory(directory)
    if options.acme_email and not re.fullmatch(r"[^@\s,]+@[^@\s,]+", options.acme_email):
        raise UsageError("--acme-email takes one address, such as ada@example.org")
    ca_file = str(Path(options.acme_ca_file).absolute()) if options.acme_ca_file else ""
    try:
        if ca_file:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(ca_file)
    except OSError as error:
        why = "it has no certificate in PEM" if isinstance(error, ssl.SSLError) else error.strerror
        raise UsageError(f"--acme-ca-file: cannot use {ca_file}: {why}") from None
    binding = _read_account_binding(options.acme_eab_file) if options.acme_eab_file else ("", "")
    settings = AcmeSettings(
        directory, ca_file, options.acme_email, *binding, is_limited=not options.acme_unlimited
    )
    return None if directory == "off" else settings


def master_arguments(options: Any) -> list[str]:
    """Validates the flags, and returns those that are set as arguments for a master. Raises: UsageError."""
    acme_settings(options)
    arguments = []
    for flag in FLAGS:
        if value := getattr(options, flag.attribute):
            if flag.name.endswith("-file"):
                value = Path(value).absolute()
            arguments.append(f"--{flag.name}={value}")
    return arguments
