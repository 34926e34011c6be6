"""The masters' side of the code flow, against a real provider."""

from urllib.parse import parse_qsl, urlsplit

import pytest

from orchestra.base.errors import Unauthorized
from orchestra.features.sign_in.control import flows
from orchestra.features.sign_in.control.steps import Step
from tests.integration.access.secure_master import secure_master
from tests.integration.features.sign_in.identity_provider import CLIENT_ID

CALLBACK = "https://dashboard.example.com/callback"


async def test_a_code_gives_a_user_once_and_only_to_its_own_attempt(tmp_path, provider):
    await provider.update(redirect_uris=[CALLBACK])
    flags = (
        f"--oidc-issuer-url={provider.issuer}",
        f"--oidc-client-id={CLIENT_ID}",
        f"--oidc-ca-file={provider.ca_file}",
        "--oidc-username-claim=email",
        "--oidc-groups-claim=groups",
        f"--sign-in-client-secret-file={provider.secret_file}",
    )
    async with secure_master(tmp_path / "m1", *flags) as master:
        own = await master.backend.gate.sign_in.default_provider()

        async def code_for(attempt):
            url = await flows.authorization_url(own, CALLBACK, attempt)
            query = dict(parse_qsl(urlsplit(await provider.visit(url, "bob", stop_at=CALLBACK)).query))
            assert query["state"] == attempt.state
            return query["code"]

        attempt = flows.new_attempt(Step.WITH_CONSENT)
        code = await code_for(attempt)
        tokens = await flows.exchange_code(own, CALLBACK, code, attempt)
        assert tokens.verified.user[:2] == ("bob@example.com", ("developers", "system:authenticated"))
        renewed = await flows.refresh(own, tokens.refresh_token)
        assert renewed.refresh_token != tokens.refresh_token
        assert (await master.client(await master.bearer(renewed.id_token)).whoami()).name == "bob@example.com"

        with pytest.raises(Unauthorized, match="invalid_grant"):
            await flows.exchange_code(own, CALLBACK, code, attempt)
        with pytest.raises(Unauthorized, match="invalid_grant"):
            await flows.exchange_code(
                own, CALLBACK, await code_for(attempt), flows.new_attempt(Step.WITH_CONSENT)
            )
        with pytest.raises(Unauthorized, match="another attempt"):
            await flows.exchange_code(own, CALLBACK, await code_for(attempt), attempt._replace(nonce="other"))
