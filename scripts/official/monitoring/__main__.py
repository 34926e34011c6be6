"""Installs the usual monitoring charts on a new cluster, and reports what they see.

CHARTS is a folder with the charts kube-prometheus-stack, prometheus and metrics-server, each with its
dependencies: `helm pull --untar` makes them. The cluster runs in a network with no way out. The exit status is
1 if a target is down, a metric is counted twice, an alert about the cluster is active, metrics-server has no
figures, or a full volume raises no alert.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from scripts.installer.programs import search_path
from scripts.official.cluster import NODES, NotStarted, Terminated, cluster, raise_on_sigterm
from scripts.official.monitoring import charts, images, queries, report
from scripts.official.monitoring.charts import METRICS_SERVER, PLAIN, RELEASES, STACK, run
from scripts.official.monitoring.queries import Prometheus, QueryFailed

_INSIDE = "ORCHESTRA_MONITORING_REPORT_INSIDE"
_PLAIN_JOBS = ("kubernetes-api-servers", "kubernetes-nodes", "kubernetes-nodes-cadvisor")
_VOLUME_ALERT = 'ALERTS{alertname="KubePersistentVolumeFillingUp", severity="critical", alertstate="firing"}'
_PATIENCE_SECONDS = 420


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("./scripts/monitoring-report", description=__doc__)
    parser.add_argument("charts", type=Path, metavar="CHARTS")
    parser.add_argument("--masters", type=int, default=1, help="how many masters to run (default: 1)")
    parser.add_argument("--minutes", type=float, default=6, help="how long Prometheus collects (default: 6)")
    parser.add_argument("--logs", type=Path, help="the folder for the logs of masters and agents")
    options = parser.parse_args()
    for release in RELEASES:
        if not (options.charts / release.chart / "Chart.yaml").exists():
            parser.error(f"{options.charts} has no chart {release.chart}")
    return options


def _becomes_true(holds: Callable[[], object]) -> bool:
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while time.monotonic() < deadline:
        try:
            if holds():
                return True
        except QueryFailed as error:
            print(f"waiting for Prometheus: {error}", file=sys.stderr)
        time.sleep(10)
    return False


def _metrics_server_works() -> bool:
    """Asks metrics-server itself. The masters answer `kubectl top` even while it is unavailable."""
    condition = "jsonpath={.status.conditions[?(@.type=='Available')].status}"
    is_available = run("kubectl", "get", "apiservice", "v1beta1.metrics.k8s.io", "-o", condition) == "True"
    nodes = len(run("kubectl", "top", "nodes", "--no-headers").splitlines())
    pods = len(run("kubectl", "top", "pods", "--all-namespaces", "--no-headers").splitlines())
    log = run(
        "kubectl", "--namespace", METRICS_SERVER.name, "logs", "deployment/metrics-server", "--since=2m"
    )
    errors = [line for line in log.splitlines() if line.startswith("E")]
    print(
        f"\nmetrics-server: {'available' if is_available else 'NOT available'}, {nodes} nodes, {pods} pods."
    )
    for line in errors[-5:]:
        print(f"  {line}")
    return is_available and nodes == NODES and pods > 0 and not errors


def _full_volume_alerts(stack: Prometheus) -> bool:
    began = time.monotonic()
    fill = "dd if=/dev/zero of=/data/ballast bs=1M count=32"
    # The write fails near its end if the node enforces the size of volumes.
    run("kubectl", "exec", "deployment/writer", "--", "sh", "-c", f"{fill}; sync /data/ballast")
    is_firing = _becomes_true(lambda: stack.series(_VOLUME_ALERT))
    outcome = "fires" if is_firing else "does NOT fire"
    print(f"\nA full volume: KubePersistentVolumeFillingUp {outcome} after {time.monotonic() - began:.0f} s.")
    return is_firing


def _examine(stack: Prometheus, plain: Prometheus, stack_manifests: str) -> bool:
    objects = charts.objects_in(stack_manifests)
    by_dashboard = queries.dashboard_queries(objects)
    results = [
        report.targets(stack, STACK.chart, report.CLUSTER_JOBS),
        report.duplicates(stack),
        report.targets(plain, PLAIN.chart, _PLAIN_JOBS),
        report.duplicates(plain),
        report.alerts(stack),
        _metrics_server_works(),
    ]
    missing = report.cluster_series(stack, queries.rule_queries(objects).union(*by_dashboard.values()))
    report.dashboards(stack, by_dashboard, missing)
    return _full_volume_alerts(stack) and all(results)


def _run(options: argparse.Namespace, work: Path, logs: Path) -> bool:
    manifests = {release.name: charts.render(release, options.charts) for release in RELEASES}
    provide = partial(images.provide, images.names_in("\n".join(manifests.values())))
    print("Values that differ from the charts' defaults:")
    for release in RELEASES:
        for key, value in release.values.items():
            print(f"  {release.chart}: {key}={value.text} ({value.why})")
    with cluster(work, logs, options.masters, provide, storage=images.STORAGE) as kubeconfig:
        os.environ["KUBECONFIG"] = str(kubeconfig)
        for release in RELEASES:
            print(f"installing {release.chart}", file=sys.stderr)
            charts.install(release, options.charts, work)
        run("kubectl", "apply", "--filename", Path(__file__).with_name("workloads.yaml"))
        stack = Prometheus(kubeconfig, STACK.name, "stack-prometheus:9090")
        plain = Prometheus(kubeconfig, PLAIN.name, "plain-prometheus-server:80")
        if not _becomes_true(lambda: stack.series("up == 1")):
            raise NotStarted(
                f"the stack's Prometheus has scraped nothing:\n{run('kubectl', 'get', 'pods', '-A')}"
            )
        print(f"collecting for {options.minutes:g} minutes", file=sys.stderr)
        time.sleep(60 * options.minutes)
        return _examine(stack, plain, manifests[STACK.name])


def main() -> int:
    """Starts itself again in namespaces of its own, and runs the report there."""
    options = _options()
    if os.geteuid():
        sys.exit("monitoring-report: the nodes need root")
    if _INSIDE not in os.environ:
        kept = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        path = os.pathsep.join((str(Path(sys.executable).parent), search_path()))
        words = ["unshare", "--net", "--mount", *sys.orig_argv]
        os.execvpe(words[0], words, {**kept, _INSIDE: "1", "PATH": path, "PYTHONUNBUFFERED": "1"})
    raise_on_sigterm()
    logs = (options.logs or Path(tempfile.mkdtemp(prefix="monitoring-logs-"))).absolute()
    logs.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="monitoring-", ignore_cleanup_errors=True) as work:
        # The user's own contexts are not for this cluster.
        os.environ["HOME"] = work
        try:
            return 0 if _run(options, Path(work), logs) else 1
        except (NotStarted, QueryFailed) as error:
            sys.exit(f"monitoring-report: {error}; the logs are in {logs}")
        except subprocess.CalledProcessError as error:
            sys.exit(f"monitoring-report: `{' '.join(map(str, error.cmd[:3]))}` failed: {error.stderr:.2000}")
        except Terminated:
            return 143
        except KeyboardInterrupt:
            return 130


if __name__ == "__main__":
    sys.exit(main())
