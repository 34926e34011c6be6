"""Removes an annotation of token Secrets up to 0.5.0, and a condition that agents up to 0.6.0 gave pods."""

from orchestra.migrations.store.migration import Migration
from orchestra.objects.kinds import POD, SECRET
from orchestra.pb import core


def drop_token_annotation(secret: core.Secret) -> None:
    secret.metadata.annotations.pop("orchestra.dev/token", None)


def drop_restart_condition(pod: core.Pod) -> None:
    """An agent now reports AllContainersRestarting in its place."""
    for condition in pod.status.conditions[:]:
        if condition.type == "PodRestartInPlace":
            pod.status.conditions.remove(condition)


MIGRATION = Migration(converters={SECRET: drop_token_annotation, POD: drop_restart_condition})
