"""Validation rules that ConfigMaps and Secrets share.

Source: Kubernetes' pkg/apis/core/validation.
"""

from collections.abc import Collection, Mapping

from orchestra.objects import names
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# The limit on the total size of an object's values.
BYTES_MAX = 1 << 20
_IMMUTABLE_ERROR = "field is immutable when `immutable` is set"
_ConfigMapOrSecret = core.ConfigMap | core.Secret


def check_keys(errors: FieldErrors, path: str, keys: Collection[str]) -> None:
    """Checks the syntax of keys, which become file names."""
    for key in keys:
        errors.check(f"{path}[{key}]", key, names.config_key)


def check_immutable(
    errors: FieldErrors, new: _ConfigMapOrSecret, old: _ConfigMapOrSecret, changed: Mapping[str, bool]
) -> None:
    """Checks that an immutable object keeps its content and stays immutable.

    `changed` maps the path of each content field to whether the update changes it.
    """
    if not old.immutable:
        return
    if not new.immutable:
        errors.forbidden("immutable", _IMMUTABLE_ERROR)
    for path, differs in changed.items():
        if differs:
            errors.forbidden(path, _IMMUTABLE_ERROR)
