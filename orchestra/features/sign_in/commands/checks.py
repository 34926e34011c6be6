"""Makes each master contact its OpenID Connect providers, and lists what is wrong.

Every master fetches a provider's keys itself, and may have flags of its own, so one master's answer says
nothing about the others.
"""

import asyncio
import contextlib
from collections.abc import Sequence

from orchestra.base.errors import ApiError, Forbidden, NotSupported
from orchestra.cli.session import Session
from orchestra.client import Client
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.pb.access_v1_pb2 import SignInStatus


async def fetch_statuses(session: Session) -> tuple[list[SignInStatus], list[str]]:
    """Returns each master's status, and for each master that has not answered, its name with the reason.

    The first status is that of the session's own master. Raises: ApiError if that one fails.
    """
    addresses = {}
    # On an external etcd, masters are not listed.
    with contextlib.suppress(Forbidden, NotSupported):
        members = (await session.client.members()).members
        addresses = {each.name: each.api_address for each in members if each.api_address and len(members) > 1}
    silent: dict[str, str] = {}

    async def ask(name: str) -> SignInStatus | None:
        try:
            async with Client(addresses[name], credentials=session.credentials) as client:
                return await client.sign_in_status()
        except ApiError as error:
            silent[name] = error.message
            return None

    own, others = await asyncio.gather(session.client.sign_in_status(), asyncio.gather(*map(ask, addresses)))
    statuses = [own, *(each for each in others if each is not None and each.master != own.master)]
    return statuses, [f"master {name} ({why})" for name, why in sorted(silent.items()) if name != own.master]


def sign_in_problems(statuses: Sequence[SignInStatus]) -> list[Problem]:
    """Returns the problems in the masters' statuses. A problem of several masters is listed once."""
    # The masters' names, by the issuer, the problem and whether the provider is reachable.
    failures: dict[tuple[str, str, bool], list[str]] = {}
    for status in statuses:
        for provider in status.providers:
            if provider.problem:
                key = (provider.issuer, provider.problem, provider.is_reachable)
                failures.setdefault(key, []).append(status.master)
    problems = []
    for (issuer, cause, is_reachable), masters in failures.items():
        if is_reachable:
            text = f"nobody can sign in with {issuer}: {cause}"
            remedy = "compare the client's settings at the provider with `orchestra sign-in status`"
        else:
            text = f"{_named(masters)} cannot use the sign-in provider {issuer}: {cause}"
            remedy = (
                "check that the provider runs, and the masters' DNS, firewall and CA certificates. "
                "Credentials from `orchestra user create` keep working"
            )
        problems.append(Problem("sign-in/provider", Severity.FATAL, text, remedy))
    for issuer in sorted({provider.issuer for status in statuses for provider in status.providers}):
        lacking = [each.master for each in statuses if issuer not in (one.issuer for one in each.providers)]
        if lacking:
            text = f"tokens of {issuer} are refused by {_named(lacking)}, and accepted by the other masters"
            remedy = "give all masters the same --oidc-* flags or --authentication-config"
            problems.append(Problem("sign-in/flags", Severity.FATAL, text, remedy))
    return problems


def _named(masters: Sequence[str]) -> str:
    return f"{'master' if len(masters) == 1 else 'masters'} {', '.join(sorted(masters))}"
