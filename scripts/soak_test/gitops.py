"""The checks of `./scripts/soak` on Flux and Argo CD: they are in sync, stay quiet, repair drift and prune."""

import json
import time

from scripts.soak_test.api import Api, require_condition
from scripts.soak_test.journal import eventually, require
from scripts.soak_test.stack import Stack

_KUSTOMIZATIONS = "/apis/kustomize.toolkit.fluxcd.io/v1/kustomizations"
_RELEASES = "/apis/helm.toolkit.fluxcd.io/v2/helmreleases"
_APPLICATIONS = "/apis/argoproj.io/v1alpha1/applications"
# Both tools compare the cluster with Git every minute, so at least twice in this time.
_QUIET_SECONDS = 150
# These change on an idle Kubernetes too.
_ALWAYS_CHANGING = ("events", "leases")
# The tools note each comparison in the status of these, so only a change of their generation counts.
_CHANGING_STATUS = ("kustomizations", "helmreleases", "gitrepositories", "helmcharts")
# The reasons of the Events with which Flux reports that it has found or applied a difference.
_FLUX_CHANGES = ("Progressing", "DriftDetected", "DriftCorrected", "UpgradeSucceeded")


def check_flux(stack: Stack) -> str:
    """Flux has applied the newest commit, and finds everything healthy."""
    kustomizations = stack.api.items(_KUSTOMIZATIONS)
    releases = stack.api.items(_RELEASES)
    require(kustomizations and releases, "Flux has nothing to install")
    for each in (*kustomizations, *releases):
        require_condition(each)
    revisions = {each["status"]["lastAppliedRevision"].rpartition(":")[2] for each in kustomizations}
    require(revisions == {stack.repository.head()}, f"Flux has applied {revisions}")
    return f"{len(kustomizations)} Kustomizations, {len(releases)} HelmReleases"


def check_argo(stack: Stack) -> str:
    """Argo CD has applied the newest commit, and finds everything healthy."""
    applications = stack.api.items(_APPLICATIONS)
    require(applications, "Argo CD has nothing to install")
    expected = ("Synced", "Healthy", stack.repository.head(), [])
    for each in applications:
        status = each["status"]
        sync = status["sync"]
        state = (
            sync["status"],
            status["health"]["status"],
            sync.get("revision"),
            status.get("conditions", []),
        )
        require(state == expected, f"{each['metadata']['name']} is {state}")
    return f"{len(applications)} Applications"


def _versions(api: Api) -> dict[str, object]:
    """Returns a value for each object that changes with the object, or when a tool applies something."""
    versions: dict[str, object] = {}
    for resource, metadata in api.all_metadata():
        if resource not in _ALWAYS_CHANGING:
            field = "generation" if resource in _CHANGING_STATUS else "resourceVersion"
            versions[f"{resource}/{metadata.get('namespace', '')}/{metadata['name']}"] = metadata[field]
    # An Application has no status subresource, so even its generation changes with each comparison.
    for each in api.items(_APPLICATIONS):
        versions[f"applications/argocd/{each['metadata']['name']}"] = each["status"].get("operationState")
    return versions


def check_quiet(stack: Stack) -> str:
    """While both tools keep comparing, neither applies anything, and no object of the cluster changes."""
    api = stack.api
    before = _versions(api)
    began = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    time.sleep(_QUIET_SECONDS)
    after = _versions(api)
    changed = sorted(key for key in before | after if before.get(key) != after.get(key))
    require(not changed, f"these objects have changed: {', '.join(changed)}")
    for event in api.items("/api/v1/namespaces/flux-system/events"):
        seen = event.get("series", {}).get("lastObservedTime") or event["lastTimestamp"] or event["eventTime"]
        require(seen < began or event["reason"] not in _FLUX_CHANGES, f"Flux reports: {event['message']}")
    compared = [each["status"]["reconciledAt"] for each in api.items(_APPLICATIONS)]
    compared += [each["status"]["history"][0]["lastReconciled"] for each in api.items(_KUSTOMIZATIONS)]
    require(min(compared) > began, f"a tool has not compared the cluster with Git since {min(compared)}")
    return f"{len(after)} objects are unchanged"


def repair_drift(stack: Stack) -> None:
    """Changes an object of a Kustomization, of a HelmRelease and of an Application, and waits for the repairs."""
    wanted = {
        "/apis/apps/v1/namespaces/flux-system/deployments/helm-controller": 1,
        "/apis/apps/v1/namespaces/shop/deployments/shop": 3,
        "/apis/apps/v1/namespaces/notes/deployments/notes": 1,
    }
    for path, replicas in wanted.items():
        stack.api.call("PATCH", path, {"spec": {"replicas": replicas - 1}})

    def check() -> None:
        for path, replicas in wanted.items():
            require(stack.api.get(path)["spec"]["replicas"] == replicas, f"{path} is not repaired")

    eventually(check)


def set_cron_jobs(stack: Stack, *, exist: bool) -> None:
    """Adds a CronJob for each tool to Git, and waits until both succeed; or removes them, and waits for that."""
    # Flux installs the first of these folders, and Argo CD the second.
    folders = ("database", "notes")
    stack.repository.commit({f"{name}/cron.yaml": _cron_job(name) if exist else None for name in folders})

    def check_pruned() -> None:
        for path in ("/apis/batch/v1/cronjobs", "/apis/batch/v1/jobs", "/api/v1/pods"):
            require(not stack.api.items(f"{path}?labelSelector=app=report"), f"some {path} are left")

    eventually((lambda: check_cron_jobs(stack)) if exist else check_pruned)


def check_cron_jobs(stack: Stack) -> None:
    """Both CronJobs have succeeded in the last two minutes."""
    recently = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - 120))
    times = [
        each["status"].get("lastSuccessfulTime", "") for each in stack.api.items("/apis/batch/v1/cronjobs")
    ]
    require(len(times) == 2 and min(times) > recently, f"the CronJobs last succeeded at {times}")


def _cron_job(namespace: str) -> str:
    labelled = {"labels": {"app": "report"}}
    container = {"name": "report", "image": "soak/tools:soak", "command": ["wget", "-O-", "http://shop.shop"]}
    pod = {"metadata": labelled, "spec": {"restartPolicy": "Never", "containers": [container]}}
    job = {"metadata": labelled, "spec": {"activeDeadlineSeconds": 50, "template": pod}}
    return json.dumps(
        {
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "metadata": {"name": "report", "namespace": namespace, **labelled},
            "spec": {"schedule": "* * * * *", "jobTemplate": job},
        }
    )
