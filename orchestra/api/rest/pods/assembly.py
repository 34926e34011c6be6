"""The routes of logs, commands, ports and proxies."""

from collections.abc import Sequence

from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.rest.calls import ANY_VERB, Call, Route
from orchestra.api.rest.pods.admission import reviewed
from orchestra.api.rest.pods.commands import Commands
from orchestra.api.rest.pods.logs import Logs
from orchestra.api.rest.pods.ports import Ports
from orchestra.api.rest.pods.proxy import Proxy
from orchestra.api.rest.routes import Routes
from orchestra.pb import core
from orchestra.security.auth.model import Attributes
from orchestra.store.objects import ObjectStore


def add_pod_streams(routes: Routes, objects: ObjectStore, pod_streams: PodStreams) -> None:
    """Adds the subresources that are streams to a pod or a node."""
    commands = Commands(objects, pod_streams)
    proxy = Proxy(objects, pod_streams)
    log = {"get": Logs(objects, pod_streams).read}
    routes.add(Route("v1", "pods/log", "Pod", lambda: core.Pod, True, log, is_stream=True))
    for name, kind, handler in (
        ("pods/exec", "PodExecOptions", commands.exec),
        ("pods/attach", "PodAttachOptions", commands.attach),
        ("pods/portforward", "PodPortForwardOptions", Ports(objects, pod_streams).forward),
    ):
        handlers = dict.fromkeys(("create", "get"), reviewed(objects, handler))
        routes.add(Route("v1", name, kind, None, True, handlers, is_stream=True, rights=_to_create))
    for name, kind, passing in (
        ("pods/proxy", "PodProxyOptions", proxy.to_pod),
        ("services/proxy", "ServiceProxyOptions", proxy.to_service),
    ):
        handlers = {ANY_VERB: reviewed(objects, passing)}
        routes.add(Route("v1", name, kind, None, True, handlers, is_stream=True, takes_rest=True))


def _to_create(call: Call, asked: Attributes) -> Sequence[Attributes]:
    """A WebSocket begins with a GET. A role that may read everything must not run commands by that."""
    return (asked._replace(verb="create"),)
