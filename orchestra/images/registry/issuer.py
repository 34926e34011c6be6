"""OpenID discovery, by which other services verify the tokens of ServiceAccounts.

It shares the registry's HTTP server. Source: OpenID Connect Discovery 1.0 §3, RFC 7517 §5.
"""

from orchestra.aio.rpc.web import Reply, Request, json_reply
from orchestra.base.errors import NotSupported
from orchestra.images.registry.errors import Refusal
from orchestra.security.access.gate import Gate
from orchestra.security.auth.model import KEY_SET_PATH, Attributes
from orchestra.security.pki.web_tokens import issuer_configuration, key_set


class IssuerExchange:
    """One request for one of ISSUER_PATHS. Its attribute `rights` lists the permissions that it needs.

    The constructor raises Refusal for any method but GET and HEAD.
    """

    def __init__(self, gate: Gate, request: Request) -> None:
        if request.method not in ("GET", "HEAD"):
            raise Refusal(405, "UNSUPPORTED", f"this path does not take {request.method}")
        self._gate = gate
        self._host, self._path = request.header("host"), request.target.partition("?")[0]
        self.rights = [Attributes("get", path=self._path)]

    async def answer(self) -> Reply:
        """Responds with the discovery document or with the key set. Raises: ApiError."""
        keys = self._gate.keys
        try:
            await self._gate.records.ready()
        except NotSupported as error:
            raise Refusal(404, "UNSUPPORTED", error.message) from None
        if self._path == KEY_SET_PATH:
            valid = {id_: key for id_, key in keys.keyring.token_keys.items() if id_ in keys.unretired}
            return json_reply(key_set(valid), media_type="application/jwk-set+json")
        # The issuer's name does not resolve, so the keys' URL uses the host at which the caller found this
        # document.
        return json_reply(issuer_configuration(f"https://{self._host}{KEY_SET_PATH}"))
