"""Decides what to ask of a provider in the code flow, and whether the browser has to visit it once more.

A discovery document describes the provider, and not what it allows one client. So a sign-in begins with the
usual request, and the provider's answer may lead to another step. The user sees only redirects, except for a
consent page. Each step leads only to later ones, so a sign-in ends. This module does no I/O.
"""

import enum
from typing import Final, Literal

from orchestra.security.access.oidc.discovery import Discovery, Product
from orchestra.security.access.oidc.settings import ProviderSettings

# What a user signs in for: `orchestra login`, the dashboard, or a protected application.
Target = Literal["api", "dashboard", "application"]

_OFFLINE_ACCESS: Final = "offline_access"
# The scopes that are requested by default, if the provider lists them as supported.
_USUAL_SCOPES: Final = ("email", "profile", "groups", _OFFLINE_ACCESS)


class Step(enum.Flag):
    """How one visit to the provider differs from the usual one. Masters of other releases read the values."""

    USUAL = 0
    # The provider has refused the scopes. By default, Authelia allows a client no offline_access.
    WITHOUT_OFFLINE_ACCESS = 1
    WITHOUT_GROUPS = 2
    # A provider may ignore offline_access without `prompt=consent` (OpenID Connect Core 1.0 §11). But that
    # shows a page at each sign-in, and locks users out where only administrators may consent.
    WITH_CONSENT = 4
    # Keycloak ends a browser's session if that has begun with a request for offline_access, which breaks
    # single sign-on. This step only begins the session. Its code is not exchanged.
    BEGINS_SESSION = 8
    # The provider has to ask who the user is, although the browser has a session there.
    WITH_LOGIN = 16


_FEWER_SCOPES: Final = (
    Step.USUAL,
    Step.WITHOUT_OFFLINE_ACCESS,
    Step.WITHOUT_GROUPS,
    Step.WITHOUT_OFFLINE_ACCESS | Step.WITHOUT_GROUPS,
)


def scopes_of(
    settings: ProviderSettings, discovery: Discovery | None, target: Target = "api", step: Step = Step.USUAL
) -> tuple[str, ...]:
    """Returns the scopes to request: of the configured ones, or else of the usual ones that are supported."""
    if Step.BEGINS_SESSION in step:
        return ("openid",)
    listed = discovery.scopes_supported if discovery else ()
    supported = listed or ("email", "profile")
    scopes = settings.scopes or [scope for scope in _USUAL_SCOPES if scope in supported]
    is_keycloak = discovery is not None and discovery.product is Product.KEYCLOAK
    left_out = set()
    # Without this scope, Keycloak's refresh tokens last as long as the browser's session there.
    if (
        Step.WITHOUT_OFFLINE_ACCESS in step
        or target == "application"
        or (target == "dashboard" and is_keycloak)
    ):
        left_out.add(_OFFLINE_ACCESS)
    if Step.WITHOUT_GROUPS in step:
        left_out.add("groups")
    return tuple(scope for scope in dict.fromkeys(("openid", *scopes)) if scope not in left_out)


def parameters_of(
    settings: ProviderSettings, discovery: Discovery, target: Target, step: Step
) -> dict[str, str]:
    """Returns the scope and the prompt of an authorization request."""
    scopes = scopes_of(settings, discovery, target, step)
    parameters = {"scope": " ".join(scopes)}
    prompts = ["login"] if Step.WITH_LOGIN in step else []
    if discovery.product is Product.GOOGLE and target != "application":
        # Google has a parameter of its own instead of the scope, and issues a refresh token only on consent.
        parameters["access_type"] = "offline"
        prompts.append("consent")
    elif Step.WITH_CONSENT in step and _may_need_consent(discovery, scopes):
        prompts.append("consent")
    if prompts:
        parameters["prompt"] = " ".join(prompts)
    return parameters


def first_login_step(settings: ProviderSettings, discovery: Discovery) -> Step:
    """Returns the step with which `orchestra login` begins."""
    if discovery.product is Product.KEYCLOAK and _OFFLINE_ACCESS in scopes_of(settings, discovery):
        return Step.BEGINS_SESSION
    return Step.USUAL


def step_after_invalid_scope(
    settings: ProviderSettings, discovery: Discovery, target: Target, step: Step
) -> Step | None:
    """Returns the next step with other scopes, or None. The scopes that an administrator has set all stay."""
    if settings.scopes or Step.BEGINS_SESSION in step:
        return None
    current = step & _FEWER_SCOPES[-1]
    tried = _FEWER_SCOPES[: _FEWER_SCOPES.index(current) + 1]
    refused = {scopes_of(settings, discovery, target, each) for each in tried}
    for candidate in _FEWER_SCOPES:
        if scopes_of(settings, discovery, target, candidate) not in refused:
            return (step & ~current) | candidate
    return None


def step_without_refresh_token(
    settings: ProviderSettings, discovery: Discovery, target: Target, step: Step
) -> Step | None:
    """Returns a step that may get the refresh token which the provider has not sent, or None."""
    if Step.WITH_CONSENT in step or not _may_need_consent(
        discovery, scopes_of(settings, discovery, target, step)
    ):
        return None
    return (step & ~Step.WITH_LOGIN) | Step.WITH_CONSENT


def _may_need_consent(discovery: Discovery, scopes: tuple[str, ...]) -> bool:
    return discovery.product is Product.OTHER and _OFFLINE_ACCESS in scopes
