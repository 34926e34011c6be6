"""`orchestra certificate`, whose `approve` and `deny` decide on CertificateSigningRequests."""

import time
from functools import partial

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import FILENAME, MANAGED_FIELDS, OUTPUT, RECURSIVE
from orchestra.cli.printing.words import object_name
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import filenames, find
from orchestra.cli.session import Session
from orchestra.cli.verbs import site_certificates
from orchestra.objects.kinds import CERTIFICATE_SIGNING_REQUEST, ApiObject
from orchestra.objects.strategies.certificate_signing_request import (
    APPROVED,
    DENIED,
    add_condition,
    decisions_of,
)


async def _decided(session: Session, request: ApiObject, verb: str, decision: str) -> ApiObject:
    if not isinstance(request, CERTIFICATE_SIGNING_REQUEST.message):
        raise UsageError(f"{object_name(request)} is not a certificate signing request")
    earlier = next((each.type for each in decisions_of(request)), "")
    if earlier == decision:
        return request
    if earlier:
        advice = "`orchestra user revoke` ends a certificate" if earlier == APPROVED else "create a new one"
        raise OrchestraError(f'the request "{request.metadata.name}" is already {earlier.lower()}: {advice}')
    add_condition(
        request, decision, f"Orchestra{verb.title()}", f"by orchestra certificate {verb}", time.time_ns()
    )
    return await session.client.update(request, subresource="approval")


async def _decide(verb: str, decision: str, session: Session) -> int:
    changes = Changes(session)
    if not session.words and not filenames(session):
        raise UsageError(f"one or more requests must be specified: certificate {verb} NAME")
    session.words = [word if "/" in word else f"csr/{word}" for word in session.words]
    found = await find(session)
    for request in found.objects:
        changes.report(await _decided(session, request, verb, decision), decision.lower())
    changes.finish()
    found.raise_failures()
    return 0


COMMANDS = (
    Command(
        "certificate",
        "Show the certificates of Ingresses and Gateways, and approve or deny certificate signing requests.",
        "SUBCOMMAND [options]",
        examples="""
        # See how the HTTPS certificates stand, and get the root for names at home
        orchestra certificate list -A
        orchestra certificate root > orchestra.crt

        # See which user and groups a request names, then let them in
        orchestra describe csr ada
        orchestra certificate approve ada
        """,
        commands=tuple(
            Command(
                f"certificate {verb}",
                f"{verb.title()} certificate signing requests. The decision is final.",
                "(-f FILE | NAME...) [options]",
                (FILENAME, MANAGED_FIELDS, OUTPUT, RECURSIVE),
                f"orchestra certificate {verb} ada",
                partial(_decide, verb, decision),
            )
            for verb, decision in (("approve", APPROVED), ("deny", DENIED))
        )
        + site_certificates.COMMANDS,
    ),
)
