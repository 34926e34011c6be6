"""`orchestra create poddisruptionbudget` and `create quota` make these objects from flags."""

import re

from orchestra.base.errors import BadRequest, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, FIELD_MANAGER, MANAGED_FIELDS, OUTPUT, VALIDATE, Flag
from orchestra.cli.resources.changes import Changes
from orchestra.cli.session import Session
from orchestra.objects import intstr
from orchestra.objects.quantity import canonical
from orchestra.objects.selectors import IN, parse_label_selector
from orchestra.pb import core, meta, policy


def _selector(text: str) -> meta.LabelSelector:
    try:
        requirements = parse_label_selector(text).requirements
    except BadRequest as error:
        raise UsageError(f"--selector: {error}") from None
    if not requirements:
        raise UsageError("a selector must be specified, such as --selector=app=web")
    selector = meta.LabelSelector()
    for each in requirements:
        if each.operator == IN and len(each.values) == 1 and each.key not in selector.matchLabels:
            selector.matchLabels[each.key] = each.values[0]
        else:
            selector.matchExpressions.add(key=each.key, operator=each.operator, values=each.values)
    return selector


def _bound(flag: str, text: str) -> meta.IntOrString | None:
    if not text:
        return None
    if not re.fullmatch("[0-9]{1,9}%?", text):
        raise UsageError(f'--{flag} must be a number or a percentage, such as 2 or 50%, not "{text}"')
    return intstr.of(text if text.endswith("%") else int(text))


async def _budget(session: Session) -> int:
    changes = Changes(session)
    options = session.options
    metadata = meta.ObjectMeta(name=session.one_word("NAME"))
    if bool(options.min_available) == bool(options.max_unavailable):
        raise UsageError("exactly one of --min-available and --max-unavailable must be specified")
    spec = policy.PodDisruptionBudgetSpec(
        selector=_selector(options.selector),
        minAvailable=_bound("min-available", options.min_available),
        maxUnavailable=_bound("max-unavailable", options.max_unavailable),
    )
    await changes.create(policy.PodDisruptionBudget(metadata=metadata, spec=spec))
    changes.finish()
    return 0


async def _quota(session: Session) -> int:
    changes = Changes(session)
    options = session.options
    made = core.ResourceQuota(metadata=meta.ObjectMeta(name=session.one_word("NAME")))
    for pair in filter(None, options.hard.split(",")):
        name, _, amount = pair.partition("=")
        if not name or not amount:
            raise UsageError(f'--hard takes RESOURCE=AMOUNT, such as pods=10, not "{pair}"')
        try:
            made.spec.hard[name].string = canonical(amount)
        except ValueError as error:
            raise UsageError(f"--hard: {error}") from None
    made.spec.scopes.extend(filter(None, options.scopes.split(",")))
    await changes.create(made)
    changes.finish()
    return 0


_COMMON = (DRY_RUN, OUTPUT, MANAGED_FIELDS, FIELD_MANAGER, VALIDATE)
POLICIES = (
    *(
        Command(
            f"create {word}",
            "Create a pod disruption budget.",
            "NAME --selector=SELECTOR (--min-available=N | --max-unavailable=N) [options]",
            (
                *_COMMON,
                Flag("max-unavailable", "How many replicas may be missing: a number or a percentage."),
                Flag("min-available", "How many pods have to stay ready: a number or a percentage."),
                Flag("selector", "The labels of the pods."),
            ),
            "orchestra create pdb web --selector=app=web --max-unavailable=1",
            _budget,
        )
        for word in ("poddisruptionbudget", "pdb")
    ),
    *(
        Command(
            f"create {word}",
            "Create a resource quota.",
            "NAME [--hard=RESOURCE=AMOUNT,...] [options]",
            (
                *_COMMON,
                Flag("hard", "The bounds: RESOURCE=AMOUNT, separated by commas."),
                Flag("scopes", "Count only objects in all these scopes, separated by commas."),
            ),
            "orchestra create quota team --hard=pods=20,requests.cpu=4,limits.memory=8Gi",
            _quota,
        )
        for word in ("quota", "resourcequota")
    ),
)
