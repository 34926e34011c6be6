"""The flags of `orchestra master` for OpenID Connect, which are kube-apiserver's.

The package `oidc` is imported only if one of them is set. `orchestra sign-in enable` is the alternative that
configures all masters at once.
"""

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.flags import Flag

if TYPE_CHECKING:
    from orchestra.security.access.oidc.settings import AuthenticationSettings, ProviderSettings

# The flag for each field of Kubernetes' AuthenticationConfiguration that a flag can make invalid.
_FLAG_OF_FIELD: Final = {
    "issuer.url": "--oidc-issuer-url",
    "issuer.certificateAuthority": "--oidc-ca-file",
    "claimMappings.username": "--oidc-username-claim",
}


def required_claims(pairs: Sequence[str]) -> dict[str, str]:
    """Parses the values of a flag that takes CLAIM=VALUE. Raises: UsageError."""
    claims = {}
    for pair in pairs:
        claim, equals, value = pair.partition("=")
        if not equals or not claim.strip():
            raise UsageError(f'a required claim is written CLAIM=VALUE, got "{pair}"')
        claims[claim.strip()] = value.strip()
    return claims


def _check_algorithms(names: Sequence[str]) -> None:
    from orchestra.security.access.oidc.settings import ALGORITHMS

    for name in names:
        if name not in ALGORITHMS:
            raise UsageError(
                f'--oidc-signing-algs: unsupported signing alg "{name}": use {", ".join(ALGORITHMS)}'
            )


def _check_issuer(url: str) -> None:
    if not url.startswith("https://"):
        raise UsageError("--oidc-issuer-url: URL scheme must be https")


_OIDC_FLAGS: Final = (
    Flag(
        "oidc-issuer-url",
        "The https URL of an OpenID Connect provider whose ID tokens this master accepts. `orchestra sign-in "
        "enable` sets a provider for all masters instead.",
        check=_check_issuer,
    ),
    Flag("oidc-client-id", "The client ID that a token must have as its audience."),
    Flag("oidc-ca-file", "The CA certificates that verify the provider's HTTPS (default: the system's)."),
    Flag("oidc-username-claim", "The token claim with the user's name.", default="sub"),
    Flag(
        "oidc-username-prefix",
        'A prefix for user names, or "-" for none (default: none for the claim email, and otherwise the '
        'issuer URL and "#").',
    ),
    Flag("oidc-groups-claim", "The token claim with the user's groups."),
    Flag("oidc-groups-prefix", "A prefix for group names."),
    Flag(
        "oidc-required-claim",
        "CLAIM=VALUE: a claim that each token must have. It may be repeated.",
        type="array",
        pair_separator="=",
        check=required_claims,
    ),
    Flag(
        "oidc-signing-algs",
        "The accepted signature algorithms, of RS, ES and PS with 256, 384 or 512 (default: RS256).",
        type="list",
        check=_check_algorithms,
    ),
)
FLAGS: Final = (
    *_OIDC_FLAGS,
    Flag(
        "authentication-config",
        "A file with Kubernetes' AuthenticationConfiguration, for several OpenID Connect providers or rules "
        "in CEL. It is reloaded when it changes.",
    ),
    Flag(
        "sign-in-client-secret-file",
        "A file with the client secret with which users sign in at the provider of --oidc-issuer-url, or at "
        "the first one of --authentication-config.",
    ),
    Flag(
        "sign-in-scopes",
        "The scopes to request from that provider (default: email, profile, groups and "
        "offline_access, each if the provider supports it).",
        type="list",
    ),
)
# A reload of the master's configuration applies these. The path of --authentication-config needs a restart.
RELOADABLE: Final = tuple(flag.name for flag in FLAGS if flag.name != "authentication-config")


def authentication_settings(options: SimpleNamespace) -> "AuthenticationSettings | None":
    """Returns the settings of these flags, or None if none is set. It reads files. Raises: UsageError."""
    changed = [flag for flag in FLAGS if getattr(options, flag.attribute) != flag.default_value]
    if not changed:
        return None
    from orchestra.security.access.oidc import configuration
    from orchestra.security.access.oidc.settings import AuthenticationSettings

    secret = _read("--sign-in-client-secret-file", options.sign_in_client_secret_file).strip()
    scopes = tuple(options.sign_in_scopes)
    has_oidc_flags = any(flag in _OIDC_FLAGS for flag in changed)
    path = Path(options.authentication_config).absolute() if options.authentication_config else None
    if path is None:
        return AuthenticationSettings((_provider_of_flags(options, secret, scopes),))
    if has_oidc_flags:
        raise UsageError("--authentication-config and the --oidc-* flags are mutually exclusive")
    try:
        settings = AuthenticationSettings(path=path, client_secret=secret, scopes=scopes)
        return configuration.with_file_content(settings, configuration.read_file(path))
    except UsageError as error:
        raise UsageError(f"--authentication-config {path}: {error}") from None


def _read(flag: str, path: str) -> str:
    """Returns the text of the file that a flag names, or "" if it names none. Raises: UsageError."""
    if not path:
        return ""
    from orchestra.client.credentials import read_text

    try:
        text = read_text(path)
    except OrchestraError as error:
        raise UsageError(f"{flag}: {error}") from None
    if not text.strip():
        raise UsageError(f"{flag}: {path} is empty")
    return text


def _provider_of_flags(options: SimpleNamespace, secret: str, scopes: tuple[str, ...]) -> "ProviderSettings":
    from orchestra.objects.validation.violations import FieldErrors
    from orchestra.security.access.oidc import settings
    from orchestra.security.access.oidc.validation import validate_provider

    issuer = options.oidc_issuer_url
    if not issuer or not options.oidc_client_id:
        raise UsageError(
            "--oidc-issuer-url and --oidc-client-id must be specified together when any --oidc-* or "
            "--sign-in-* flags are set"
        )
    _check_algorithms(options.oidc_signing_algs)
    claims = required_claims(options.oidc_required_claim)
    provider = settings.ProviderSettings(
        issuer=issuer,
        audiences=(options.oidc_client_id,),
        certificate_authority=_read("--oidc-ca-file", options.oidc_ca_file),
        username=settings.username_from_flags(
            issuer, options.oidc_username_claim, options.oidc_username_prefix
        ),
        groups=settings.groups_from_flags(options.oidc_groups_claim, options.oidc_groups_prefix),
        claim_rules=tuple(settings.Rule(claim, value) for claim, value in claims.items()),
        algorithms=tuple(options.oidc_signing_algs) or ("RS256",),
        source="--oidc-issuer-url",
        client_secret=secret,
        scopes=scopes,
    )
    errors = FieldErrors()
    validate_provider(errors, "", provider)
    if errors.violations:
        path, message, _ = errors.violations[0]
        raise UsageError(f"{_FLAG_OF_FIELD.get(path, path)}: {message}")
    return provider
