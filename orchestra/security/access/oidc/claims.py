"""Maps the claims of a verified ID token to a user, and applies the rules for claims and for users.

It does no I/O.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestra.base.errors import Unauthorized
from orchestra.objects import cel
from orchestra.objects.cel.schema_types import unescape
from orchestra.objects.cel.values import MapView
from orchestra.security.access.oidc.fetching import Json, text_in, valid_text
from orchestra.security.access.oidc.settings import STORED_SOURCE, ClaimSource, ProviderSettings, Rule
from orchestra.security.auth import model
from orchestra.security.auth.model import ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, User

CLAIMS_ENVIRONMENT: Final = cel.Environment(
    {"claims": cel.map_of(cel.STRING, cel.DYN)}, extensions=cel.Extension.NEWEST
)
_USER_FIELDS: Final = {
    "username": cel.STRING,
    "uid": cel.STRING,
    "groups": cel.list_of(cel.STRING),
    "extra": cel.map_of(cel.STRING, cel.list_of(cel.STRING)),
}
USER_ENVIRONMENT: Final = cel.Environment(
    {"user": cel.object_type("kubernetes.UserInfo", _USER_FIELDS)}, extensions=cel.Extension.NEWEST
)
_CREDENTIAL_ID: Final = "authentication.kubernetes.io/credential-id"
_SYSTEM_PREFIX: Final = "system:"
# Masters recognize each other, and callers on their own machine, by these names. No provider may use them.
_RESERVED_PREFIXES: Final = (model.MASTER_PREFIX, model.LOCAL_PREFIX, model.UNSECURED.name)


class _JsonView(MapView):
    """A JSON object in which expressions can also use escaped keys, such as `a__dot__b` for "a.b"."""

    __slots__ = ("_json",)

    def __init__(self, json: Mapping[str, object]) -> None:
        self._json = json

    def get(self, key: object, default: object = None) -> object:
        if not isinstance(key, str):
            return default
        name = key if key in self._json else unescape(key)
        return _cel_value(self._json[name]) if name in self._json else default

    def __iter__(self) -> Iterator[str]:
        return iter(self._json)

    def __len__(self) -> int:
        return len(self._json)


def _cel_value(value: object) -> object:
    if isinstance(value, dict):
        return _JsonView(value)
    if isinstance(value, list):
        return [_cel_value(item) for item in value]
    return valid_text(value) if isinstance(value, str) else value


class ClaimMapper:
    """The compiled mappings and rules of one provider, whose settings must be valid. Threads may share it."""

    def __init__(self, settings: ProviderSettings) -> None:
        self.settings = settings
        about_claims = [each.expression for each in (settings.username, settings.groups, settings.uid)]
        about_claims += [rule.expression for rule in settings.claim_rules]
        about_claims += [expression for _, expression in settings.extra]
        # The programs by their variable and their expression.
        self.programs = {("claims", text): CLAIMS_ENVIRONMENT.compile(text) for text in about_claims if text}
        for rule in settings.user_rules:
            self.programs["user", rule.expression] = USER_ENVIRONMENT.compile(rule.expression)

    def user_of(self, claims: Json, budget: cel.CostBudget) -> User:
        """Returns the user that the claims describe. Raises: Unauthorized, OutOfBudget."""
        return _Mapping(self, claims, budget).user()


class _Mapping:
    """The mapping of one token. Its methods raise Unauthorized and OutOfBudget."""

    def __init__(self, mapper: ClaimMapper, claims: Json, budget: cel.CostBudget) -> None:
        self._settings = mapper.settings
        self._programs = mapper.programs
        self._claims = claims
        self._budget = budget
        # The values of the expressions' variables.
        self._values: dict[str, object] = {"claims": _JsonView(claims)}

    def user(self) -> User:
        settings = self._settings
        user = User(self._username(), self._groups(), self._text(settings.uid, "uid"), self._extra())
        self._check_rules(settings.claim_rules, "claims")
        self._values["user"] = {
            "username": user.name,
            "uid": user.uid,
            "groups": list(user.groups),
            "extra": _JsonView(user.extras),
        }
        self._check_rules(settings.user_rules, "user")
        refused_prefixes = _RESERVED_PREFIXES if settings.allows_system_names else _SYSTEM_PREFIX
        if user.name.startswith(refused_prefixes):
            raise Unauthorized(
                f"its user name {user.name!r:.200} is reserved for the cluster's own components"
            )
        groups = user.groups
        if not settings.allows_system_names:
            groups = tuple(group for group in groups if not group.startswith(_SYSTEM_PREFIX))
        if user.name != ANONYMOUS and not {AUTHENTICATED, UNAUTHENTICATED}.intersection(groups):
            groups = (*groups, AUTHENTICATED)
        return user._replace(groups=groups)

    def _evaluate(self, expression: str, purpose: str, variable: str = "claims") -> object:
        try:
            return self._programs[variable, expression].evaluate(self._values, self._budget)
        except cel.OutOfBudget:
            raise
        except cel.EvalError as error:
            raise Unauthorized(f"the expression for {purpose} has failed: {error!s:.500}") from None

    def _text_claim(self, name: str) -> str:
        if name not in self._claims:
            raise Unauthorized(f'it has no claim "{name}"')
        # As in Kubernetes, null counts as an empty string.
        if not isinstance(self._claims[name], str | None):
            raise Unauthorized(f'its claim "{name}" is not a string')
        return text_in(self._claims, name)

    def _text(self, source: ClaimSource, purpose: str) -> str:
        """Returns the string that a source yields, without its prefix, or "" if it is not configured."""
        if not source.expression:
            return self._text_claim(source.claim) if source.claim else ""
        value = self._evaluate(source.expression, f"the {purpose}")
        if not isinstance(value, str):
            raise Unauthorized(f"the expression for the {purpose} must return a string")
        return value

    def _texts(self, expression: str, purpose: str) -> tuple[str, ...]:
        """Evaluates an expression to a string, a list of them or null. Empty strings are left out."""
        value = self._evaluate(expression, purpose)
        if value is None:
            return ()
        items = value if isinstance(value, Sequence) and not isinstance(value, str | bytes) else [value]
        texts = [item for item in items if isinstance(item, str)]
        if len(texts) != len(items):
            raise Unauthorized(f"the expression for {purpose} must return a string or a list of strings")
        return tuple(text for text in texts if text)

    def _username(self) -> str:
        source = self._settings.username
        is_stored = self._settings.source == STORED_SOURCE
        if is_stored and source.claim not in self._claims:
            raise Unauthorized(
                f'it has no claim "{source.claim}". An administrator has to fill that in at the provider, or '
                "choose another claim with `orchestra sign-in enable --username-claim`"
            )
        name = self._text(source, "user name")
        if not name:
            raise Unauthorized("its user name is empty")
        # A provider that does not send the claim is trusted to have verified the address.
        is_unverified = source.claim == "email" and self._claims.get("email_verified", True) is not True
        if is_unverified and not self._settings.allows_unverified_email:
            remedy = (
                "add --allow-unverified-email to `orchestra sign-in enable`"
                if is_stored
                else "choose another claim with --oidc-username-claim or in --authentication-config"
            )
            raise Unauthorized(
                f"the provider has not verified the email address {name!r:.200} (its claim email_verified is "
                f"not true). An administrator can mark it as verified at the provider, or {remedy}"
            )
        return (source.prefix or "") + name

    def _groups(self) -> tuple[str, ...]:
        source = self._settings.groups
        if source.expression:
            return self._texts(source.expression, "the groups")
        value = self._claims.get(source.claim) if source.claim else None
        if value is None:
            return ()
        groups = value if isinstance(value, list) else [value]
        if not all(isinstance(group, str | None) for group in groups):
            raise Unauthorized(f'its claim "{source.claim}" is neither a string nor a list of strings')
        return tuple((source.prefix or "") + valid_text(str(group or "")) for group in groups)

    def _extra(self) -> tuple[tuple[str, str], ...]:
        token_id = text_in(self._claims, "jti")
        extra = [(_CREDENTIAL_ID, f"JTI={token_id}")] if token_id else []
        for key, expression in self._settings.extra:
            extra += [(key, value) for value in self._texts(expression, f'the extra attribute "{key}"')]
        return tuple(extra)

    def _check_rules(self, rules: Sequence[Rule], variable: str) -> None:
        for rule in rules:
            if rule.claim:
                if self._text_claim(rule.claim) != rule.required_value:
                    raise Unauthorized(f'its claim "{rule.claim}" does not have the required value')
            elif self._evaluate(rule.expression, "a validation rule", variable) is not True:
                raise Unauthorized(rule.message or f"it fails the validation rule {rule.expression!r:.500}")
