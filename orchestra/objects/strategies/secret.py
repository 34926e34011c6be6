"""The strategy for Secret."""

from collections.abc import Iterator, Mapping, Sequence

from orchestra.base import large_json
from orchestra.base.errors import Violation
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.config_data import BYTES_MAX, check_immutable, check_keys
from orchestra.objects.validation.violations import FieldErrors, WarningWithoutPath
from orchestra.pb import core

DOCS = {
    "Secret": {
        "": "Confidential data for pods: passwords, keys, certificates.",
        "data": "Values by key, in base64.",
        "immutable": "If true, neither the data nor this field can change.",
        "stringData": "Values as plain text. A write moves them to data.",
        "type": "The purpose of the keys: Opaque, kubernetes.io/tls and others.",
    },
}

_TLS = "kubernetes.io/tls"
_SSH_KEY = "ssh-privatekey"
_BASIC_AUTH = "kubernetes.io/basic-auth"
_SERVICE_ACCOUNT_TOKEN = "kubernetes.io/service-account-token"
_SERVICE_ACCOUNT_ANNOTATION = "kubernetes.io/service-account.name"
_JSON_KEYS = (".dockercfg", ".dockerconfigjson")
# The keys that a type requires; basic-auth requires one of the two.
_REQUIRED_KEYS: Mapping[str, tuple[str, ...]] = {
    _TLS: ("tls.crt", "tls.key"),
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/ssh-auth": (_SSH_KEY,),
    _BASIC_AUTH: ("username", "password"),
}


class SecretStrategy(Strategy[core.Secret]):
    """Tables, descriptions and error messages never contain a secret value.

    Source: Kubernetes' ValidateSecret and ValidateSecretUpdate.
    """

    columns = ("NAME", "TYPE", "DATA", "AGE")
    describes_events = "if any"
    docs = DOCS

    def set_defaults(self, obj: core.Secret) -> None:
        set_if_empty(obj, "type", "Opaque")
        fold_string_data(obj)

    def validate(self, errors: FieldErrors, obj: core.Secret) -> None:
        check_keys(errors, "data", obj.data)
        if sum(map(len, obj.data.values())) > BYTES_MAX:
            errors.too_long("data", BYTES_MAX)
        _validate_required_keys(errors, obj)

    def validate_update(self, errors: FieldErrors, new: core.Secret, old: core.Secret) -> None:
        if new.type != old.type:
            errors.immutable("type", new.type)
        check_immutable(errors, new, old, changed={"data": new.data != old.data})

    def warnings(self, obj: core.Secret) -> Iterator[Violation]:
        if obj.type != _TLS:
            return
        from orchestra.objects.validation.tls_key_pairs import key_pair_problem

        # Look in stringData too: the command line computes warnings before defaulting has moved it to `data`.
        chain, key = (
            obj.stringData[name].encode() if name in obj.stringData else obj.data.get(name, b"")
            for name in _REQUIRED_KEYS[_TLS]
        )
        if problem := key_pair_problem(chain, key):
            # `problem` imitates an error of Go's crypto/tls. Only its text tells whether the certificate or
            # the key is at fault.
            is_certificate = "certificate input" in problem or problem.startswith("x509")
            # As in Kubernetes, the warning's text omits the field path. The command line still needs the
            # path, to find the line in the manifest.
            yield WarningWithoutPath("data[tls.crt]" if is_certificate else "data[tls.key]", problem)

    def table_row(self, obj: core.Secret, now_ns: int) -> list[str]:
        return [obj.metadata.name, obj.type, str(len(obj.data)), age(obj.metadata, now_ns)]

    def describe(self, out: Description, obj: core.Secret, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        out.line("")
        out.field("Type", obj.type)
        out.title("Data")
        for key in sorted(obj.data):
            out.field(key, f"{len(obj.data[key])} bytes")


def fold_string_data(secret: core.Secret) -> None:
    """Moves the values of `stringData` to `data`."""
    for key, value in secret.stringData.items():
        secret.data[key] = value.encode()
    secret.ClearField("stringData")


def _validate_required_keys(errors: FieldErrors, secret: core.Secret) -> None:
    needed = _REQUIRED_KEYS.get(secret.type, ())
    if secret.type == _BASIC_AUTH and any(key in secret.data for key in needed):
        needed = ()
    for key in needed:
        value = secret.data.get(key)
        if value is None or (key == _SSH_KEY and not value):
            errors.required(f"data[{key}]")
        elif key in _JSON_KEYS and not _is_json_object_or_null(value):
            errors.invalid(f"data[{key}]", "<secret contents redacted>", "must be a JSON object")
    if secret.type == _SERVICE_ACCOUNT_TOKEN and not secret.metadata.annotations.get(
        _SERVICE_ACCOUNT_ANNOTATION
    ):
        errors.required(f"metadata.annotations[{_SERVICE_ACCOUNT_ANNOTATION}]")


def _is_json_object_or_null(value: bytes) -> bool:
    try:
        return isinstance(large_json.loads(value), dict | None)
    except (ValueError, RecursionError):
        return False


STRATEGY = SecretStrategy()
