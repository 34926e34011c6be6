"""Prints the model of a Compose project as `docker compose config` does.

The output has the same data as Docker's, but another layout and order of keys. The YAML is itself a
Compose file, which loads to the same model.
"""

import json
from collections.abc import Iterator
from typing import Any

from orchestra.features.compose.model import Model
from orchestra.objects.syntax.yaml_writer import yaml_text

_TOP_LEVEL_ORDER = ("name", "services", "networks", "volumes", "secrets", "configs", "models")
_HOOKS = ("pre_start", "post_start", "pre_stop")
# The mappings whose keys the user chooses, so that a key beginning with "x-" is no extension there.
_USER_KEYED = frozenset(
    (
        *("services", "networks", "volumes", "secrets", "configs", "models", "depends_on"),
        *("annotations", "args", "environment", "labels", "sysctls", "additional_contexts"),
        *("aux_addresses", "driver_opts", "options", "storage_opt"),
    )
)


def render_yaml(model: Model) -> str:
    """Returns the model as YAML, which has extension keys at every level, and leaves out empty sections."""
    data = _copy(model)
    for network in data.get("networks", {}).values():
        _drop_if_equal(network, "ipam", {})
    for service in data["services"].values():
        _drop_if_equal(service, "entrypoint", None)
        for with_command in (service, *_hooks(service)):
            _drop_if_equal(with_command, "command", None)
        for rule in service.get("develop", {}).get("watch", ()):
            _drop_if_equal(rule, "exec", {})
        _drop_if_equal(service.get("deploy", {}), "resources", {})
        _drop_if_equal(service.get("deploy", {}), "placement", {})
        for with_ulimits in (service, service.get("build", {})):
            for limit in with_ulimits.get("ulimits", {}).values():
                if isinstance(limit, dict):
                    limit.update(soft=limit.get("soft", 0), hard=limit.get("hard", 0))
    keys = [key for key in _TOP_LEVEL_ORDER if key in data] + sorted(data.keys() - set(_TOP_LEVEL_ORDER))
    return _escape_dollars("".join(yaml_text({key: data[key]}) for key in keys))


def render_json(model: Model) -> str:
    """Returns the model as JSON, which has extension keys only at the top level, and no AI models."""
    data = _copy(model)
    data.pop("models", None)
    for key in _TOP_LEVEL_ORDER:
        _drop_extensions(data.get(key), has_user_keys=True)
    for service in data["services"].values():
        for key, devices in service.get("blkio_config", {}).items():
            if key != "weight":
                # Docker Compose prints the names of its Go fields here.
                devices[:] = [{name.title(): value for name, value in each.items()} for each in devices]
    return _escape_dollars(json.dumps(data, indent=2, ensure_ascii=False) + "\n")


def _copy(model: Model) -> Any:
    """Returns the model as JSON data that may be changed."""
    return json.loads(json.dumps(model), parse_float=_number)


def _number(text: str) -> int | float:
    """Parses a float, and makes `1.0` an integer, because Go prints it as `1`."""
    return int(text.removesuffix(".0")) if text.endswith(".0") else float(text)


def _escape_dollars(text: str) -> str:
    return text.replace("$", "$$")


def _hooks(service: dict[str, Any]) -> Iterator[dict[str, Any]]:
    for key in _HOOKS:
        yield from service.get(key, ())
    for rule in service.get("develop", {}).get("watch", ()):
        yield rule["exec"]


def _drop_if_equal(section: dict[str, object], key: str, empty: object) -> None:
    if key in section and section[key] == empty:
        del section[key]


def _drop_extensions(value: object, *, has_user_keys: bool) -> None:
    if isinstance(value, list):
        for item in value:
            _drop_extensions(item, has_user_keys=False)
    elif isinstance(value, dict):
        for key in list(value):
            if key.startswith("x-") and not has_user_keys:
                del value[key]
            else:
                _drop_extensions(value[key], has_user_keys=key in _USER_KEYED and not has_user_keys)
