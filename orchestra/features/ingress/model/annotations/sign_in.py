"""Reads Orchestra's own annotations for the published dashboard and for protected applications.

`read` runs after the annotations of other controllers, so that none of those can undo these settings. The
package `features/sign_in/model` explains both features.
"""

from typing import Final

from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.sign_in.model.dashboard import URL_ANNOTATION, dashboard_url, is_dashboard
from orchestra.objects.kinds import CONFIG_MAP, SECRET
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, read_session_keys
from orchestra.objects.network.sign_in import SIGN_IN, CannotProtect, add_keys, asks_for_sign_in, read_sign_in
from orchestra.objects.pods.token_volume import ROOT_CA
from orchestra.pb import routes_v1_pb2 as routes

# A watch or a log may be silent for much longer than the proxy's default timeout.
_DASHBOARD_TIMEOUT_MS: Final = 24 * 3600 * 1000


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    if is_dashboard(reader.ingress):
        _route_to_masters(reader, settings)
    if asks_for_sign_in(reader.ingress.metadata.annotations):
        try:
            _require_sign_in(reader, settings)
        except CannotProtect as error:
            reader.refusals.append(str(error))


def _route_to_masters(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Sends all requests to /dashboard/ on a master, over verified TLS.

    Below that path, a master serves no gRPC and accepts no API request without credentials. So it does not
    matter that a proxy may run on the master's own machine.
    """
    settings.is_dashboard = True
    settings.forbids_http = True
    settings.backend_protocol = "HTTPS"
    settings.rule.filters.path.prefix = "/dashboard"
    settings.rule.timeout_ms = _DASHBOARD_TIMEOUT_MS
    if not dashboard_url(reader.ingress):
        reader.refusals.append(
            f"The annotation {URL_ANNOTATION} has to be https://HOST or https://HOST:PORT, with a host of "
            "this Ingress. Run `orchestra dashboard publish HOST`"
        )
    if reader.objects is None:
        return
    # This ConfigMap follows each rotation of the cluster's authority, and the Ingress is translated again.
    root = reader.objects.get(CONFIG_MAP, reader.namespace, ROOT_CA)
    authorities = root.data.get("ca.crt", "") if root is not None else ""
    if not authorities:
        reader.refusals.append(
            "The dashboard is published only by a cluster with access control. Run `orchestra cluster secure`"
        )
    # HTTP/2 is off because of a bug in HAProxy 2.6.12. If a browser cancels a request before HAProxy has sent
    # it, HAProxy sends RST_STREAM for stream 0, and the master has to close the connection (RFC 9113 §6.4).
    # HAProxy reports the other requests of that connection as refused (REFUSED_STREAM), although the master
    # may have handled them. The browser then repeats them, even a POST.
    tls = routes.BackendTls(authorities=authorities.encode(), server_name=CLUSTER_TLS_NAME, no_http2=True)
    settings.backend.tls.CopyFrom(tls)


def _require_sign_in(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Makes all rules of the Ingress require sign-in. Raises: CannotProtect."""
    if settings.is_dashboard:
        raise CannotProtect(f"The dashboard has a sign-in of its own. Remove the annotation {SIGN_IN}")
    sign_in = read_sign_in(reader.ingress.metadata.annotations)
    rules = reader.ingress.spec.rules
    if not rules or not all(rule.host for rule in rules):
        # The masters would redirect a browser to whichever host a client has named.
        raise CannotProtect(f"With the annotation {SIGN_IN}, each rule needs a host")
    if reader.objects is not None:
        add_keys(sign_in, read_session_keys(reader.objects.get(SECRET, *SESSION_KEYS_KEY)))
    settings.rule.access.sign_in.CopyFrom(sign_in)
    settings.forbids_http = True
