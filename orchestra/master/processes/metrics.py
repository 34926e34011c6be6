"""Merges the Prometheus metrics of a master's processes into one response for /metrics.

A master is a control plane server. It can run as a single process or as several. In the second case, the
process that receives a scrape uses this module.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.master.processes.shared_state import CONTROLLERS, STORE

# Metrics that describe the whole master are taken from one process. This maps a prefix of their names to that
# process, and the first matching prefix counts. If the process has not reported the metric, it is taken from
# the first process that has. STORE is the parent process, which runs the key-value store (Orchestra's etcd).
# CONTROLLERS is its child that runs the controllers and the scheduler.
_SOURCE_PROCESS_BY_PREFIX: Final = {
    # This is set when the controllers' process cannot read from the store.
    "orchestra_store_unavailable": CONTROLLERS,
    "orchestra_store_": STORE,
    "orchestra_raft_": STORE,
    "orchestra_backup": STORE,
    "orchestra_agents_connected": CONTROLLERS,
    "etcd_server_is_leader": CONTROLLERS,
    "apiserver_storage_objects": CONTROLLERS,
    "kube_": CONTROLLERS,
    "orchestra_kube_state_metrics_found": CONTROLLERS,
    "aggregator_": CONTROLLERS,
    "workqueue_": CONTROLLERS,
    "kubernetes_build_info": STORE,
}


def merge_metrics(scrapes: Mapping[str, Metrics]) -> Metrics:
    """Merges the metrics of several processes. `scrapes` is keyed by the name of the process.

    A metric that each process counts for itself gets the label `process`, so that the restart of a process
    resets only its own series.
    """
    merged = Metrics()
    for process, scrape in scrapes.items():
        # `families` has the lines of Prometheus' text format, by the name of the metric.
        for name, lines in scrape.families.items():
            # The first two lines are "# HELP" and "# TYPE".
            head = lines[:2]
            samples = lines[2:]
            source = next(
                (each for start, each in _SOURCE_PROCESS_BY_PREFIX.items() if name.startswith(start)), None
            )
            if source is None:
                merged.families.setdefault(name, head).extend(
                    _with_process_label(each, process) for each in samples
                )
            elif source == process or name not in merged.families:
                merged.families[name] = lines
    replacements = {process: each.for_kubernetes for process, each in scrapes.items() if each.for_kubernetes}
    if replacements:
        merged.for_kubernetes = merge_metrics(replacements)
    return merged


def _with_process_label(sample: str, process: str) -> str:
    if "{" in sample:
        return sample.replace("{", f'{{process="{process}",', 1)
    return sample.replace(" ", f'{{process="{process}"}} ', 1)
