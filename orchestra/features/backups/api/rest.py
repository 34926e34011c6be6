"""Serves the report on backups and the service Recovery as JSON below /backups/v1, for the web dashboard.

The query parameters are the fields of the gRPC request.
"""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import Message

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.grpc.security.rules import rules_for
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.messages import fill_request, json_reply
from orchestra.api.rest.routes import Routes
from orchestra.features.backups.api.ledger import BACKUP_LEDGER, RECOVERY
from orchestra.features.backups.api.setup import BackupsApi
from orchestra.pb import ledger_v1_pb2 as ledger
from orchestra.pb import recovery_v1_pb2 as pb
from orchestra.security.access.calls import CALLER

_Request = TypeVar("_Request", bound=Message)


def add_backups(routes: Routes, api: BackupsApi) -> None:
    """Adds the paths, each of which needs the rights of its gRPC method."""
    rules = rules_for(routes.kinds)

    def add(
        path: str,
        service: ServiceDescriptor,
        method: Callable[[_Request, None], Awaitable[Message]],
        request_type: type[_Request],
        **flags: bool,
    ) -> None:
        rule = rules[f"/{service.full_name}/{method.__name__}"]

        async def answer(call: RestCall) -> HttpResponse:
            request = fill_request(request_type(), call.query)
            for right in rule(request) or ():
                await CALLER.get().require(right)
            return await json_reply(await method(request, None))

        routes.add_non_resource(f"/backups/v1/{path}", answer, checks_rights=True, **flags)

    recovery = api.recovery
    add("report", BACKUP_LEDGER, api.ledger.GetReport, ledger.ReportRequest)
    add("list", RECOVERY, recovery.List, pb.Selection, is_stream=True)
    add("restore", RECOVERY, recovery.Restore, pb.RestoreRequest, is_posted=True)
    add("run", RECOVERY, recovery.GetRun, pb.RunRequest)
    add("cancel", RECOVERY, recovery.CancelRun, pb.RunRequest, is_posted=True)
