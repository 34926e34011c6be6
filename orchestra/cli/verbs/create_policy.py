"""Implements `orchestra create poddisruptionbudget` and `create quota`, which build objects from flags.

They take the same flags as kubectl's.
"""

import re

from orchestra.base.errors import BadRequest, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, OUTPUT, SHOW_MANAGED_FIELDS, VALIDATE, Flag
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.objects import intstr
from orchestra.objects.quantity import canonical
from orchestra.objects.selectors import IN, parse_label_selector
from orchestra.pb import core, meta, policy


def _parse_selector(text: str) -> meta.LabelSelector:
    try:
        requirements = parse_label_selector(text).requirements
    except BadRequest as error:
        raise UsageError(f"--selector: {error}") from None
    if not requirements:
        raise UsageError("a selector must be specified, such as --selector=app=web")
    selector = meta.LabelSelector()
    for requirement in requirements:
        if (
            requirement.operator == IN
            and len(requirement.values) == 1
            and requirement.key not in selector.matchLabels
        ):
            selector.matchLabels[requirement.key] = requirement.values[0]
        else:
            selector.matchExpressions.add(
                key=requirement.key, operator=requirement.operator, values=requirement.values
            )
    return selector


def _parse_count_or_percentage(flag: str, text: str) -> meta.IntOrString | None:
    """Parses the value of --min-available or --max-unavailable. Returns None if the flag is not given."""
    if not text:
        return None
    if not re.fullmatch("[0-9]{1,9}%?", text):
        raise UsageError(f'--{flag} must be a number or a percentage, such as 2 or 50%, not "{text}"')
    return intstr.of(text if text.endswith("%") else int(text))


async def _create_disruption_budget(session: Session) -> int:
    changes = ChangePrinter(session)
    options = session.options
    metadata = meta.ObjectMeta(name=session.single_argument("NAME"))
    if bool(options.min_available) == bool(options.max_unavailable):
        raise UsageError("exactly one of --min-available and --max-unavailable must be specified")
    spec = policy.PodDisruptionBudgetSpec(
        selector=_parse_selector(options.selector),
        minAvailable=_parse_count_or_percentage("min-available", options.min_available),
        maxUnavailable=_parse_count_or_percentage("max-unavailable", options.max_unavailable),
    )
    await changes.create(policy.PodDisruptionBudget(metadata=metadata, spec=spec))
    changes.finish()
    return 0


async def _create_quota(session: Session) -> int:
    changes = ChangePrinter(session)
    options = session.options
    quota = core.ResourceQuota(metadata=meta.ObjectMeta(name=session.single_argument("NAME")))
    for pair in filter(None, options.hard.split(",")):
        name, _, amount = pair.partition("=")
        if not name or not amount:
            raise UsageError(f'--hard takes RESOURCE=AMOUNT, such as pods=10, not "{pair}"')
        try:
            quota.spec.hard[name].string = canonical(amount)
        except ValueError as error:
            raise UsageError(f"--hard: {error}") from None
    quota.spec.scopes.extend(filter(None, options.scopes.split(",")))
    await changes.create(quota)
    changes.finish()
    return 0


_COMMON_FLAGS = (DRY_RUN, OUTPUT, SHOW_MANAGED_FIELDS, FIELD_MANAGER, VALIDATE)
POLICY_COMMANDS = (
    *(
        Command(
            f"create {word}",
            "Create a pod disruption budget.",
            "NAME --selector=SELECTOR (--min-available=N | --max-unavailable=N) [options]",
            (
                *_COMMON_FLAGS,
                Flag("max-unavailable", "How many replicas may be missing: a number or a percentage."),
                Flag("min-available", "How many pods have to stay ready: a number or a percentage."),
                Flag("selector", "The label selector of the pods that the budget protects."),
            ),
            "orchestra create pdb web --selector=app=web --max-unavailable=1",
            _create_disruption_budget,
        )
        for word in ("poddisruptionbudget", "pdb")
    ),
    *(
        Command(
            f"create {word}",
            "Create a resource quota.",
            "NAME [--hard=RESOURCE=AMOUNT,...] [options]",
            (
                *_COMMON_FLAGS,
                Flag("hard", "The hard limits: RESOURCE=AMOUNT, separated by commas."),
                Flag("scopes", "Count only objects in all these scopes, separated by commas."),
            ),
            "orchestra create quota team --hard=pods=20,requests.cpu=4,limits.memory=8Gi",
            _create_quota,
        )
        for word in ("quota", "resourcequota")
    ),
)
