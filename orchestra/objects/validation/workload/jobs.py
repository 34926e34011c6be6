"""Validates a Job's spec and its updates, for writes of Jobs and CronJobs."""

import re

from orchestra.objects import names
from orchestra.objects.selectors import selector_from
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.pod.spec import validate_pod_template
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.validation.workload.replicated import SELECTOR_MISMATCH
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.indexes import Indexes
from orchestra.objects.workloads.templates import comparable_pod, same_template
from orchestra.pb import batch, core

# Limits for Indexed Jobs, which keep the lists of indexes in the status within the maximum size of an object.
_INDEXES_MAX = 100_000
# For a Job with backoffLimitPerIndex and more than _INDEXES_MAX completions: the maximum of both
# maxFailedIndexes and parallelism.
_LARGE_JOB_FAILED_INDEXES_MAX = 10_000
_RULES_MAX = 20
_EXIT_CODE_COUNT_MAX = 255
_HTTP_PATH = re.compile(r"[-A-Za-z0-9/._~%!$&'()*+,;=:]+")
_NON_NEGATIVE_FIELDS = (
    "parallelism", "completions", "activeDeadlineSeconds", "backoffLimit", "backoffLimitPerIndex",
    "maxFailedIndexes", "ttlSecondsAfterFinished",
)  # fmt: skip
_IMMUTABLE_FIELDS = (
    "selector",
    "completionMode",
    "podFailurePolicy",
    "backoffLimitPerIndex",
    "managedBy",
    "successPolicy",
)


def validate_job_spec(errors: FieldErrors, spec: batch.JobSpec, path: str) -> None:
    """Checks a Job's spec, or a CronJob's template of one, except for the selector."""
    for field in _NON_NEGATIVE_FIELDS:
        errors.at_least(f"{path}.{field}", getattr(spec, field), minimum=0)
    errors.one_of_if_set(path, spec, "completionMode", ("NonIndexed", "Indexed"))
    policies = ("Failed",) if spec.HasField("podFailurePolicy") else ("Failed", "TerminatingOrFailed")
    errors.one_of_if_set(path, spec, "podReplacementPolicy", policies)
    errors.check_if_set(path, spec, "managedBy", _managed_by_problem)
    if len(spec.managedBy) > names.LABEL_LENGTH_MAX:
        errors.too_long(f"{path}.managedBy", names.LABEL_LENGTH_MAX)
    _validate_template(errors, spec, f"{path}.template")
    _validate_index_fields(errors, spec, path)
    errors.max_items(f"{path}.podFailurePolicy.rules", len(spec.podFailurePolicy.rules), _RULES_MAX)
    for index, rule in enumerate(spec.podFailurePolicy.rules):
        _validate_failure_rule(errors, spec, rule, f"{path}.podFailurePolicy.rules[{index}]")


def _managed_by_problem(text: str) -> str | None:
    domain, _, rest = text.partition("/")
    is_valid = _HTTP_PATH.fullmatch(rest) and not names.dns_subdomain(domain)
    return None if is_valid else "must be a domain and a name: example.com/queue"


def _validate_template(errors: FieldErrors, spec: batch.JobSpec, path: str) -> None:
    if not spec.HasField("template"):
        errors.required(path)
        return
    validate_pod_template(errors, spec.template, path)
    policy = spec.template.spec.restartPolicy
    if policy == "Always":
        errors.required(f"{path}.spec.restartPolicy", 'the pods of a job need "OnFailure" or "Never"')
    if policy == "OnFailure" and spec.HasField("podFailurePolicy"):
        errors.invalid(f"{path}.spec.restartPolicy", policy, 'must be "Never" with podFailurePolicy')


def _validate_index_fields(errors: FieldErrors, spec: batch.JobSpec, path: str) -> None:
    if not jobs.is_indexed(spec):
        for field in ("backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"):
            if spec.HasField(field):
                errors.invalid(f"{path}.{field}", getattr(spec, field), "requires completionMode: Indexed")
        return
    if not spec.HasField("completions"):
        errors.required(f"{path}.completions", "when completionMode is Indexed")
    if spec.parallelism > _INDEXES_MAX:
        errors.invalid(
            f"{path}.parallelism", spec.parallelism, f"must be at most {_INDEXES_MAX} with indexes"
        )
    is_large = spec.completions > _INDEXES_MAX
    if is_large and spec.HasField("backoffLimitPerIndex"):
        errors.between(f"{path}.parallelism", spec.parallelism, 0, _LARGE_JOB_FAILED_INDEXES_MAX)
    if spec.HasField("maxFailedIndexes"):
        limit = _LARGE_JOB_FAILED_INDEXES_MAX if is_large else spec.completions
        if spec.maxFailedIndexes > limit:
            detail = f"must be at most {limit} with {spec.completions} completions"
            errors.invalid(f"{path}.maxFailedIndexes", spec.maxFailedIndexes, detail)
        if not spec.HasField("backoffLimitPerIndex"):
            errors.required(f"{path}.backoffLimitPerIndex", "when maxFailedIndexes is set")
    elif is_large and spec.HasField("backoffLimitPerIndex"):
        errors.required(f"{path}.maxFailedIndexes", f"with more than {_INDEXES_MAX} completions")
    if spec.HasField("successPolicy") and not spec.successPolicy.rules:
        errors.required(f"{path}.successPolicy.rules")
    errors.max_items(f"{path}.successPolicy.rules", len(spec.successPolicy.rules), _RULES_MAX)
    for index, rule in enumerate(spec.successPolicy.rules):
        _validate_success_rule(errors, rule, spec.completions, f"{path}.successPolicy.rules[{index}]")


def _parse_indexes(errors: FieldErrors, path: str, text: str) -> Indexes:
    """Parses a list of indexes such as `1,3-5`. If it is malformed, reports that and returns no indexes."""
    try:
        return Indexes.parse(text)
    except ValueError as problem:
        errors.invalid(path, text, str(problem))
        return Indexes()


def _validate_success_rule(
    errors: FieldErrors, rule: batch.SuccessPolicyRule, completions: int, path: str
) -> None:
    if not rule.succeededIndexes and not rule.HasField("succeededCount"):
        errors.required(path, "succeededIndexes, succeededCount or both")
    indexes = _parse_indexes(errors, f"{path}.succeededIndexes", rule.succeededIndexes)
    has_index_out_of_range = len(indexes.below(completions)) < len(indexes)
    if has_index_out_of_range:
        errors.invalid(f"{path}.succeededIndexes", rule.succeededIndexes, "must be less than completions")
    limit = len(indexes) or completions
    if rule.HasField("succeededIndexes") and rule.succeededCount and not rule.succeededIndexes:
        errors.invalid(f"{path}.succeededCount", rule.succeededCount, "succeededIndexes names no index")
    if rule.HasField("succeededCount") and not 0 <= rule.succeededCount <= limit:
        errors.invalid(f"{path}.succeededCount", rule.succeededCount, f"must be between 0 and {limit}")


def _validate_failure_rule(
    errors: FieldErrors, spec: batch.JobSpec, rule: batch.PodFailurePolicyRule, path: str
) -> None:
    errors.one_of(f"{path}.action", rule.action, ("Count", "FailIndex", "FailJob", "Ignore"), optional=False)
    if rule.action == "FailIndex" and not spec.HasField("backoffLimitPerIndex"):
        errors.invalid(f"{path}.action", rule.action, "requires backoffLimitPerIndex")
    if rule.HasField("onExitCodes") == bool(rule.onPodConditions):
        errors.invalid(path, rule, "must have exactly one of onExitCodes and onPodConditions")
    if rule.HasField("onExitCodes"):
        _validate_exit_codes(errors, spec.template.spec, rule.onExitCodes, f"{path}.onExitCodes")
    errors.max_items(f"{path}.onPodConditions", len(rule.onPodConditions), _RULES_MAX)
    for index, pattern in enumerate(rule.onPodConditions):
        errors.check(f"{path}.onPodConditions[{index}].type", pattern.type, names.qualified_name)
        errors.one_of(f"{path}.onPodConditions[{index}].status", pattern.status, ("True", "False", "Unknown"))


def _validate_exit_codes(
    errors: FieldErrors, pod: core.PodSpec, codes: batch.PodFailurePolicyOnExitCodesRequirement, path: str
) -> None:
    errors.one_of(f"{path}.operator", codes.operator, ("In", "NotIn"), optional=False)
    container_names = [each.name for each in (*pod.containers, *pod.initContainers)]
    why = "must be one of the container or initContainer names in the pod template"
    errors.check_if_set(path, codes, "containerName", lambda name: None if name in container_names else why)
    if not codes.values:
        errors.invalid(f"{path}.values", [], "at least one value is required")
    elif sorted(codes.values) != list(codes.values):
        errors.invalid(f"{path}.values", list(codes.values), "must be ordered")
    errors.max_items(f"{path}.values", len(codes.values), _EXIT_CODE_COUNT_MAX)
    seen: set[int] = set()
    for index, code in enumerate(codes.values):
        errors.unique(f"{path}.values[{index}]", code, seen)
        if code == 0 and codes.operator == "In":
            errors.invalid(f"{path}.values[{index}]", code, "exit code 0 is no failure")


def validate_job_selector(errors: FieldErrors, job: batch.Job) -> None:
    """Checks that the selector matches the template. Without manualSelector, it must be the generated one."""
    selector = job.spec.selector
    labels = dict(job.spec.template.metadata.labels)
    violations_before = len(errors.violations)
    validate_label_selector(errors, selector, "spec.selector")
    if len(errors.violations) > violations_before:
        return
    if job.spec.manualSelector:
        if not job.spec.HasField("selector"):
            errors.required("spec.selector", "when manualSelector is true")
    elif not selector_from(selector).matches(jobs.generated_labels(job)):
        errors.invalid("spec.selector", selector, "is generated: leave it out, or set manualSelector: true")
        return
    if not selector_from(selector).matches(labels):
        errors.invalid("spec.template.metadata.labels", labels, SELECTOR_MISMATCH)


def validate_job_update(errors: FieldErrors, new: batch.Job, old: batch.Job) -> None:
    """Checks that an update changes no immutable field, and `completions` or the template only as allowed."""
    new_fields = {field.name: value for field, value in new.spec.ListFields()}
    old_fields = {field.name: value for field, value in old.spec.ListFields()}
    for field in _IMMUTABLE_FIELDS:
        if new_fields.get(field) != old_fields.get(field):
            errors.immutable(f"spec.{field}", new_fields.get(field))
    if new_fields.get("completions") != old_fields.get("completions"):
        if not jobs.is_indexed(new.spec) or jobs.finished_condition(old):
            errors.immutable("spec.completions", new.spec.completions)
        elif new.spec.completions != new.spec.parallelism:
            errors.invalid(
                "spec.completions",
                new.spec.completions,
                "can only change together with parallelism, to the same value",
            )
    is_idle = old.spec.suspend and not old.status.active
    if new.spec.template == old.spec.template or same_template(new.spec.template, old.spec.template):
        return
    if not (is_idle and _immutable_pod_spec(new) == _immutable_pod_spec(old)):
        # The template is too long to quote in the message, so "…" stands for its value.
        errors.invalid("spec.template", "…", "field is immutable: delete the job and create it again")


def _immutable_pod_spec(job: batch.Job) -> core.PodSpec:
    """Returns the pod spec with all defaults, but without scheduling directives and resources.

    Those may change while the Job is suspended and has no active pods, which job queues such as Kueue need.
    """
    pod_with_defaults = comparable_pod(job.spec.template)
    spec = pod_with_defaults.spec
    for field in ("affinity", "nodeSelector", "tolerations", "schedulingGates"):
        spec.ClearField(field)
    for container in (*spec.containers, *spec.initContainers):
        container.ClearField("resources")
    return spec
