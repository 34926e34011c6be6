"""Reads and checks `x-orchestra`, the one extension key of Compose files.

On a service it gives host names, a node and its exposure, on a volume a size, a storage class and a
namespace, and on a bind mount it says whether the files are copied. A mistake is an error.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import UsageError
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.project import KeyPath
from orchestra.features.compose.units import parse_size
from orchestra.features.ingress.model import https
from orchestra.features.ingress.model.host_arguments import host_and_path, parse_path_prefix
from orchestra.objects import names
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.exposure.verdicts import PRIVATE, PUBLIC

EXTENSION: Final = "x-orchestra"
_SERVICE_KEYS: Final = ("host", "port", "path", "certificate", "node", "exposure")


class ServiceExtension(NamedTuple):
    """The `x-orchestra` of a service."""

    # The host names with their path prefixes.
    routes: Sequence[tuple[str, str]] = ()
    # The container's port for these routes. 0 means that it has to be guessed.
    port: int = 0
    # The issuer of the certificates.
    certificate: str = https.AUTO
    node: str = ""
    # PUBLIC or PRIVATE, for its host names and ports. "" leaves each at its default.
    exposure: str = ""


class VolumeExtension(NamedTuple):
    """The `x-orchestra` of a volume."""

    # In bytes. 0 means no limit.
    size: int = 0
    storage_class: str = ""
    # The namespace of the project whose volume of the same name it shares.
    namespace: str = ""


def service_extension(context: Context, service: str) -> ServiceExtension:
    path = ("services", service, EXTENSION)
    settings = _settings(context, context.services[service], path, _SERVICE_KEYS)
    routes = _routes(context, settings, path)
    if "host" not in settings:
        for key in settings.keys() & {"port", "path", "certificate"}:
            context.error((*path, key), "needs a host name beside it, such as `host: app.example.org`")
    # An interpolated number is a string.
    port = str(settings.get("port", 0))
    if "port" in settings and not (port.isdecimal() and len(port) <= 5 and 1 <= int(port) <= 65535):
        context.error((*path, "port"), "must be the container's port, from 1 to 65535")
        port = "0"
    certificate = str(settings.get("certificate", https.AUTO))
    if certificate not in (https.AUTO, https.ACME, https.CLUSTER):
        context.error((*path, "certificate"), f"must be {https.ACME} or {https.CLUSTER}")
        certificate = https.AUTO
    exposure = str(settings.get("exposure", ""))
    written = context.services[service].get(EXTENSION)
    # An unset variable must not make a service public.
    if isinstance(written, dict) and "exposure" in written and exposure not in (PUBLIC, PRIVATE):
        context.error((*path, "exposure"), f"must be {PUBLIC} or {PRIVATE}")
        exposure = PRIVATE
    node = _object_name(context, settings, "node", path)
    return ServiceExtension(routes, int(port), certificate, node, exposure)


def volume_extension(context: Context, volume: Mapping[str, object], parent: KeyPath) -> VolumeExtension:
    path = (*parent, EXTENSION)
    settings = _settings(context, volume, path, ("size", "class", "namespace"))
    size = 0
    if "size" in settings:
        try:
            # `parse_size` knows 10g and 10GiB, and this adds Kubernetes' spelling 10Gi.
            size = parse_size(str(settings["size"]).removesuffix("i"))
        except ValueError:
            size = 0
        if size < 1 << 20:
            context.error((*path, "size"), "must be a size of at least 1m, such as 500m or 20g")
            size = 0
    storage_class = _object_name(context, settings, "class", path)
    return VolumeExtension(size, storage_class, _object_name(context, settings, "namespace", path))


def copy_setting(context: Context, mount: Mapping[str, object], parent: KeyPath) -> bool | None:
    """Returns whether a bind mount is to be copied into the cluster, or None if the file does not say."""
    path = (*parent, EXTENSION)
    value = _settings(context, mount, path, ("copy",)).get("copy")
    if value is None:
        return None
    if str(value).lower() not in ("true", "false"):
        context.error((*path, "copy"), "must be true or false")
    return str(value).lower() == "true"


def _settings(
    context: Context, section: Mapping[str, object], path: KeyPath, keys: Sequence[str]
) -> dict[str, object]:
    """Returns the known keys of a section's extension. Empty values, as of unset variables, are omitted."""
    value = section.get(EXTENSION)
    if value is None:
        return {}
    if not isinstance(value, dict):
        context.error(path, f"must be a mapping with any of the keys {', '.join(keys)}")
        return {}
    for key in value.keys() - set(keys):
        similar = nearest(str(key), list(keys))
        hint = f', did you mean "{similar}"?' if similar else f": the keys here are {', '.join(keys)}"
        context.error((*path, str(key)), f"unknown key{hint}")
    return {key: value[key] for key in keys if value.get(key) not in (None, "")}


def _object_name(context: Context, settings: Mapping[str, object], key: str, path: KeyPath) -> str:
    name = str(settings.get(key, ""))
    if name and names.dns_subdomain(name) is not None:
        context.error((*path, key), f"must be the name of a {key}")
        return ""
    return name


def _routes(context: Context, settings: Mapping[str, object], path: KeyPath) -> list[tuple[str, str]]:
    try:
        prefix = parse_path_prefix(str(settings.get("path", "/")))
    except UsageError as error:
        context.error((*path, "path"), str(error))
        return []
    hosts = settings.get("host", [])
    routes = []
    for text in hosts if isinstance(hosts, list) else [hosts]:
        if not isinstance(text, str):
            context.error((*path, "host"), "must be a name such as app.example.org, or a list of names")
            continue
        try:
            host, own_prefix = host_and_path(text)
        except UsageError as error:
            context.error((*path, "host"), str(error))
        else:
            routes.append((host, own_prefix or prefix))
    return list(dict.fromkeys(routes))
