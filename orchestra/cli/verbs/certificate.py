"""Implements `orchestra certificate approve` and `deny` for CertificateSigningRequests, as in kubectl.

The other subcommands of `orchestra certificate` concern the HTTPS certificates of Ingresses and Gateways, and
are passed to `command`.
"""

import time
from functools import partial

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import FILENAME, KUSTOMIZE, OUTPUT, RECURSIVE, SHOW_MANAGED_FIELDS
from orchestra.cli.printing.names import object_name
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import filenames, find
from orchestra.cli.session import Session
from orchestra.objects.kinds import CERTIFICATE_SIGNING_REQUEST, ApiObject
from orchestra.objects.strategies.certificate_signing_request import (
    APPROVED,
    DENIED,
    add_condition,
    decisions_of,
)


async def _record_decision(session: Session, csr: ApiObject, verb: str, decision: str) -> ApiObject:
    """Adds the condition `decision` (Approved or Denied) to a request, and returns the updated request.

    `verb` is "approve" or "deny". Raises: OrchestraError if the request has the opposite condition.
    """
    if not isinstance(csr, CERTIFICATE_SIGNING_REQUEST.message):
        raise UsageError(f"{object_name(csr)} is not a certificate signing request")
    earlier_decision = next((each.type for each in decisions_of(csr)), "")
    if earlier_decision == decision:
        return csr
    if earlier_decision:
        advice = (
            "`orchestra user revoke` ends a certificate"
            if earlier_decision == APPROVED
            else "create a new one"
        )
        raise OrchestraError(
            f'the request "{csr.metadata.name}" is already {earlier_decision.lower()}: {advice}'
        )
    add_condition(
        csr,
        decision,
        reason=f"Orchestra{verb.title()}",
        message=f"by orchestra certificate {verb}",
        now_ns=time.time_ns(),
    )
    return await session.client.update(csr, subresource="approval")


async def _approve_or_deny(verb: str, decision: str, session: Session) -> int:
    changes = ChangePrinter(session)
    if not session.arguments and not filenames(session):
        raise UsageError(f"one or more requests must be specified: certificate {verb} NAME")
    # A bare NAME stands for csr/NAME.
    session.arguments = [word if "/" in word else f"csr/{word}" for word in session.arguments]
    found = await find(session)
    for csr in found.objects:
        changes.report(await _record_decision(session, csr, verb, decision), decision.lower())
    changes.finish()
    found.raise_failures()
    return 0


def command(*subcommands: Command) -> Command:
    return Command(
        "certificate",
        "Show the certificates of Ingresses and Gateways, and approve or deny certificate signing requests.",
        "SUBCOMMAND [options]",
        examples="""
        # Show the state of the HTTPS certificates, and save the root certificate for private host names
        orchestra certificate list -A
        orchestra certificate root > orchestra.crt

        # See which user and groups a request names, then approve it
        orchestra describe csr ada
        orchestra certificate approve ada
        """,
        commands=tuple(
            Command(
                f"certificate {verb}",
                f"{verb.title()} certificate signing requests. The decision is final.",
                "(-f FILE | NAME...) [options]",
                (FILENAME, SHOW_MANAGED_FIELDS, OUTPUT, KUSTOMIZE, RECURSIVE),
                f"orchestra certificate {verb} ada",
                partial(_approve_or_deny, verb, decision),
            )
            for verb, decision in (("approve", APPROVED), ("deny", DENIED))
        )
        + subcommands,
    )
