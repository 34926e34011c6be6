"""Adds the REST routes for a pod's log, exec, attach, portforward and proxy, and for a Service's proxy."""

from collections.abc import Sequence

from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.rest.calls import ANY_VERB, RestCall, RestRoute
from orchestra.api.rest.pods.admission import with_admission
from orchestra.api.rest.pods.commands import CommandHandlers
from orchestra.api.rest.pods.logs import LogHandler
from orchestra.api.rest.pods.ports import PortForwardHandler
from orchestra.api.rest.pods.proxy import ProxyHandlers
from orchestra.api.rest.routes import Routes
from orchestra.apiserver import ObjectStore
from orchestra.pb import core
from orchestra.security.auth.model import Attributes


def add_pod_streams(routes: Routes, objects: ObjectStore, pod_streams: PodStreams) -> None:
    commands = CommandHandlers(objects, pod_streams)
    proxy = ProxyHandlers(objects, pod_streams)
    log_handlers = {"get": LogHandler(objects, pod_streams).read}
    routes.add(
        RestRoute(
            "v1",
            "pods/log",
            "Pod",
            message=lambda: core.Pod,
            namespaced=True,
            handlers=log_handlers,
            is_stream=True,
        )
    )
    for name, kind, handler in (
        ("pods/exec", "PodExecOptions", commands.exec),
        ("pods/attach", "PodAttachOptions", commands.attach),
        ("pods/portforward", "PodPortForwardOptions", PortForwardHandler(objects, pod_streams).forward),
    ):
        handlers = dict.fromkeys(("create", "get"), with_admission(objects, handler))
        routes.add(
            RestRoute(
                "v1",
                name,
                kind,
                message=None,
                namespaced=True,
                handlers=handlers,
                is_stream=True,
                required_rights=_require_create,
            )
        )
    for name, kind, proxy_handler in (
        ("pods/proxy", "PodProxyOptions", proxy.to_pod),
        ("services/proxy", "ServiceProxyOptions", proxy.to_service),
    ):
        handlers = {ANY_VERB: with_admission(objects, proxy_handler)}
        routes.add(
            RestRoute(
                "v1",
                name,
                kind,
                message=None,
                namespaced=True,
                handlers=handlers,
                is_stream=True,
                allows_path_suffix=True,
            )
        )


def _require_create(call: RestCall, attributes: Attributes) -> Sequence[Attributes]:
    """Returns the permission to check instead of the usual one: the verb `create`, for any HTTP method.

    A WebSocket begins with a GET. If `get` were enough, a read-only role could run commands in pods.
    """
    return (attributes._replace(verb="create"),)
