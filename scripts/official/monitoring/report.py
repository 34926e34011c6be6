"""Prints the sections of the monitoring report. A function that returns a bool says whether all is well."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

from scripts.official.monitoring.queries import Prometheus, QueryFailed

# The stack's jobs that scrape Kubernetes itself, and the prefixes of the metrics that those components have.
CLUSTER_JOBS = (
    "apiserver",
    "kube-scheduler",
    "kube-controller-manager",
    "kube-etcd",
    "kube-proxy",
    "coredns",
    "kubelet",
)
_CLUSTER_PREFIXES = (
    "aggregator_", "apiserver_", "container_", "coredns_", "etcd_", "go_", "grpc_", "kubelet_", "kubeproxy_",
    "kubernetes_", "machine_", "process_", "rest_client_", "scheduler_", "storage_operation_",
    "volume_manager_", "workqueue_",
)  # fmt: skip
# Each of these metrics describes the cluster, and not its target. So a sum is right only if one job has it.
_ONE_SOURCE_ONLY = "(kube|container|machine|kubelet|etcd|scheduler|kubeproxy|coredns)_.*"
# These two alerts fire by design: one proves that alerting works, and the other mutes informational alerts.
_ALWAYS_FIRING = ("Watchdog", "InfoInhibitor")


def targets(prometheus: Prometheus, title: str, expected_jobs: Iterable[str]) -> bool:
    """Prints how many targets of each job are up, and why the others are down."""
    found = prometheus.get("targets", state="active")["activeTargets"]
    totals = Counter(dict.fromkeys(expected_jobs, 0))
    totals.update(each["labels"]["job"] for each in found)
    down = [each for each in found if each["health"] != "up"]
    print(f"\n{title}: {len(found) - len(down)} targets are up, and {len(down)} are down.")
    for job, total in sorted(totals.items()):
        failing = [each for each in down if each["labels"]["job"] == job]
        print(f"  {job:40} {total - len(failing)} of {total}")
        for each in failing:
            print(f"    {each['scrapeUrl']}: {each['lastError'] or 'not scraped yet'}")
    return not down and all(totals.values())


def duplicates(prometheus: Prometheus) -> bool:
    """Prints the metrics that come from several jobs or paths, and that a sum would count twice."""
    sources = f'count by (__name__, job, metrics_path) ({{__name__=~"{_ONE_SOURCE_ONLY}"}})'
    names = sorted(each["__name__"] for each in prometheus.series(f"count by (__name__) ({sources}) > 1"))
    print(f"  Metrics that are counted twice: {', '.join(names) or 'none'}")
    return not names


def cluster_series(prometheus: Prometheus, queries: Iterable[str]) -> set[str]:
    """Prints which of the components' metrics that the queries use exist. Returns the missing ones.

    Each name counts once, and a histogram's `_bucket` and `_count` are two names. A metric exists if one of
    CLUSTER_JOBS has it. The results of recording rules do not count.
    """
    names = {name for query in queries for name in prometheus.metrics_in(query)}
    used = {name for name in names if name.startswith(_CLUSTER_PREFIXES) and ":" not in name}
    scraped = prometheus.series(f'count by (__name__) ({{job=~"{"|".join(CLUSTER_JOBS)}"}})')
    missing = used - {each["__name__"] for each in scraped}
    print(f"\nSeries: {len(used) - len(missing)} of the {len(used)} that the stack uses exist. Missing:")
    for name in sorted(missing):
        print(f"  {name}")
    return missing


def dashboards(
    prometheus: Prometheus, queries: Mapping[str, Sequence[str]], missing: Collection[str]
) -> None:
    """Prints the dashboards' queries without data. `missing` is the result of `cluster_series`."""
    lines = []
    empty_count = 0
    for dashboard, texts in sorted(queries.items()):
        reasons = Counter(filter(None, (_why_empty(prometheus, text, missing) for text in texts)))
        empty_count += reasons.total()
        lines.append(f"  {dashboard:46} {len(texts) - reasons.total()} of {len(texts)}")
        lines += (f"    {count} x {reason}" for reason, count in reasons.items())
    total = sum(map(len, queries.values()))
    print(f"\nDashboards: {total - empty_count} of {total} queries have data.", *lines, sep="\n")


def _why_empty(prometheus: Prometheus, query: str, missing: Collection[str]) -> str:
    try:
        if prometheus.series(query):
            return ""
    except QueryFailed as error:
        return f"fails: {error}"
    absent = sorted(name for name in prometheus.metrics_in(query) if name in missing)
    return f"lacks {', '.join(absent)}" if absent else f"matches nothing: {' '.join(query.split()):.200}"


def alerts(prometheus: Prometheus) -> bool:
    """Prints the alerts that are pending or firing, and the rules that fail.

    node-exporter's alerts are about the machine on which the report runs, so they do not fail it.
    """
    active = prometheus.get("alerts")["alerts"]
    print("\nAlerts on the healthy cluster:")
    for name, state in sorted({(each["labels"]["alertname"], each["state"]) for each in active}):
        alike = [each for each in active if (each["labels"]["alertname"], each["state"]) == (name, state)]
        description = " ".join(alike[0]["annotations"].get("description", "").split())
        print(f"  {state:8} {len(alike)} x {name}: {description:.170}")
    rules = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
    failing = [rule for rule in rules if rule["health"] == "err"]
    for rule in failing:
        print(f"  the rule {rule['name']} fails: {rule['lastError']}")
    names = {each["labels"]["alertname"] for each in active}.difference(_ALWAYS_FIRING)
    return bool(rules) and not failing and all(name.startswith("Node") for name in names)
