"""Applies the global settings that configure the proxies' ports, such as whether they expect PROXY protocol.

The settings are in a ConfigMap, and hold for Ingresses and Gateways alike.
"""

import ssl

from orchestra.control.controllers.framework.contract import ControllerContext, key_of
from orchestra.features.ingress.control.route_table import RouteTable
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.parsing import parse_proxy_options
from orchestra.informers import latest
from orchestra.objects.kinds import CONFIG_MAP
from orchestra.pb import core

# The most events for one version of the ConfigMap.
_WARNINGS_MAX = 20


def _has_cipher(ciphers: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).set_ciphers(ciphers)
    except ssl.SSLError:
        return False
    return True


def follow_proxy_options(context: ControllerContext, table: RouteTable) -> None:
    """Keeps the table's options up to date, and records an event for each setting that has a problem."""
    config_maps = context.informers.of(CONFIG_MAP)
    recorder = context.recorder("ingress-controller")

    def apply(config_map: core.ConfigMap | None) -> None:
        options, warnings = parse_proxy_options(config_map.data if config_map is not None else {})
        if options.tls.ciphers and not _has_cipher(options.tls.ciphers):
            warnings.insert(
                0, "Orchestra ignores the setting ssl-ciphers, which names no cipher that OpenSSL has"
            )
            options.tls.ciphers = ""
        table.set_proxy_options(options)
        if config_map is not None:
            for warning in warnings[:_WARNINGS_MAX]:
                recorder.record(config_map, "Warning", "InvalidSetting", warning)

    def config_map_changed(old: core.ConfigMap | None, new: core.ConfigMap | None) -> None:
        if key_of(latest(old, new)) == CONFIG_MAP_KEY:
            apply(new)

    config_maps.subscribe(config_map_changed)
    apply(config_maps.get(*CONFIG_MAP_KEY))
