"""What the code flow asks of each provider."""

import pytest

from orchestra.features.sign_in.control import steps
from orchestra.features.sign_in.control.flows import Attempt, new_attempt
from orchestra.features.sign_in.control.steps import Step
from orchestra.security.access.oidc.discovery import parse_discovery
from orchestra.security.access.oidc.settings import ProviderSettings

SETTINGS = ProviderSettings("https://id.example", ("orchestra",))
OTHER = {}
KEYCLOAK = {"token_endpoint": "https://id.example/realms/a/protocol/openid-connect/token"}
ENTRA_ID = {"cloud_instance_name": "microsoftonline.com"}
GOOGLE = {"issuer": "https://accounts.google.com", "scopes_supported": ["email"]}
OFFLINE = {"scope": "openid email groups offline_access"}
ONLINE = {"scope": "openid email groups"}


def discovery_of(fields):
    document = {
        "issuer": SETTINGS.issuer,
        "jwks_uri": "https://id.example/keys",
        "scopes_supported": ["email", "groups", "offline_access"],
        **fields,
    }
    return parse_discovery(document, document["issuer"])


@pytest.mark.parametrize(
    ("fields", "target", "step", "parameters"),
    [
        (OTHER, "api", Step.USUAL, OFFLINE),
        (OTHER, "dashboard", Step.WITH_LOGIN, OFFLINE | {"prompt": "login"}),
        (OTHER, "api", Step.WITH_CONSENT, OFFLINE | {"prompt": "consent"}),
        (OTHER, "application", Step.WITH_CONSENT, ONLINE),
        (ENTRA_ID, "api", Step.WITH_CONSENT, OFFLINE),
        (KEYCLOAK, "api", Step.BEGINS_SESSION, {"scope": "openid"}),
        (KEYCLOAK, "api", Step.WITH_CONSENT, OFFLINE),
        (KEYCLOAK, "dashboard", Step.USUAL, ONLINE),
        (GOOGLE, "api", Step.USUAL, {"scope": "openid email", "access_type": "offline", "prompt": "consent"}),
        (GOOGLE, "application", Step.USUAL, {"scope": "openid email"}),
    ],
)
def test_parameters(fields, target, step, parameters):
    assert steps.parameters_of(SETTINGS, discovery_of(fields), target, step) == parameters


@pytest.mark.parametrize(("target", "count"), [("api", 4), ("application", 2)])
def test_refused_scopes_are_tried_once_each_and_the_prompt_stays(target, count):
    discovery = discovery_of(OTHER)
    step = Step.WITH_LOGIN
    tried = []
    while step is not None:
        assert Step.WITH_LOGIN in step
        scopes = steps.scopes_of(SETTINGS, discovery, target, step)
        assert scopes not in tried
        tried.append(scopes)
        step = steps.step_after_invalid_scope(SETTINGS, discovery, target, step)
    assert len(tried) == count


def test_consent_is_tried_once_and_never_at_entra_id():
    def following(fields, step):
        return steps.step_without_refresh_token(SETTINGS, discovery_of(fields), "dashboard", step)

    assert following(OTHER, Step.WITH_LOGIN) == Step.WITH_CONSENT
    assert following(OTHER, Step.WITH_CONSENT) is None
    assert following(OTHER, Step.WITHOUT_OFFLINE_ACCESS) is None
    assert following(ENTRA_ID, Step.USUAL) is None


def test_an_attempt_knows_its_step():
    assert all(new_attempt(Step(value)).step == Step(value) for value in range(32))
    assert Attempt("", "without-a-step", "").step == Step.USUAL
    assert Attempt("", "unknown.64", "").step == Step.USUAL
