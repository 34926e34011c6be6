"""The settings of OpenID Connect providers. The fields are those of Kubernetes'
AuthenticationConfiguration.
"""

from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

# The signature algorithms that Kubernetes supports. All are asymmetric.
ALGORITHMS: Final = ("ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512")
# The `source` of the cluster-wide setting.
STORED_SOURCE: Final = "orchestra sign-in enable"


class ClaimSource(NamedTuple):
    """The source of a user's name, groups or UID: a token claim with a prefix, or a CEL expression."""

    claim: str = ""
    # None if it is not set, which is required with `expression` and not allowed with `claim`.
    prefix: str | None = None
    expression: str = ""


class Rule(NamedTuple):
    """A condition for accepting a token: a claim with its required value, or a CEL expression."""

    claim: str = ""
    required_value: str = ""
    expression: str = ""
    # Explains a refusal by `expression`.
    message: str = ""


@dataclass(frozen=True, slots=True)
class ProviderSettings:
    """The settings of one identity provider: Kubernetes' JWTAuthenticator, and what signing in needs."""

    # The URL that tokens have in their claim `iss`.
    issuer: str
    # A token's claim `aud` must have one of these.
    audiences: tuple[str, ...]
    audience_match_policy: str = ""
    # The URL of the discovery document, or "" for the standard path below `issuer`.
    discovery_url: str = ""
    # The CA certificates that verify the provider's HTTPS, in PEM, or "" for the system's.
    certificate_authority: str = ""
    username: ClaimSource = field(default_factory=ClaimSource)
    groups: ClaimSource = field(default_factory=ClaimSource)
    uid: ClaimSource = field(default_factory=ClaimSource)
    # The user's extra attributes, as (key, CEL expression).
    extra: tuple[tuple[str, str], ...] = ()
    claim_rules: tuple[Rule, ...] = ()
    user_rules: tuple[Rule, ...] = ()
    algorithms: tuple[str, ...] = ALGORITHMS

    # The remaining fields are Orchestra's own.
    # Where the settings come from, for messages: a flag, or the command that has stored them.
    source: str = ""
    # With this, masters authenticate at the provider's token endpoint. It is "" for a public client.
    client_secret: str = field(default="", repr=False)
    # The scopes to request when a user signs in. If it is empty, `features/sign_in/control/steps.py` chooses
    # them.
    scopes: tuple[str, ...] = ()
    # Whether tokens may name users and groups that begin with "system:", such as system:masters.
    allows_system_names: bool = True
    # Whether the claim `email` may be the user's name although `email_verified` is not true.
    allows_unverified_email: bool = False

    @property
    def client_id(self) -> str:
        """The OAuth client with which users sign in."""
        return self.audiences[0]


class AnonymousSettings(NamedTuple):
    """The field `anonymous` of an AuthenticationConfiguration, for REST requests without credentials."""

    enabled: bool = False
    # If this is not empty, only requests for exactly these paths may be anonymous.
    paths: tuple[str, ...] = ()

    def allows(self, path: str) -> bool:
        """Whether a request for this path may go without credentials."""
        return self.enabled and (not self.paths or path in self.paths)


@dataclass(frozen=True, slots=True)
class AuthenticationSettings:
    """One master's own settings, from its flags and its file."""

    providers: tuple[ProviderSettings, ...] = ()
    # None if it is not configured.
    anonymous: AnonymousSettings | None = None
    # The file of --authentication-config, which the master reloads when it changes.
    path: Path | None = None
    # The `client_secret` and `scopes` of the file's first provider. Kubernetes' format has no such fields.
    client_secret: str = field(default="", repr=False)
    scopes: tuple[str, ...] = ()


def username_from_flags(issuer: str, claim: str, prefix: str) -> ClaimSource:
    """Applies the rules of --oidc-username-prefix: "-" is no prefix, and "" is the default for the claim."""
    if not prefix and claim != "email":
        return ClaimSource(claim, f"{issuer}#")
    return ClaimSource(claim, "" if prefix == "-" else prefix)


def groups_from_flags(claim: str, prefix: str) -> ClaimSource:
    """Applies the rule of --oidc-groups-claim: without a claim, users have no groups."""
    return ClaimSource(claim, prefix) if claim else ClaimSource()
