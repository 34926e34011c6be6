"""Merges the metrics of a master's processes into one scrape."""

from collections.abc import Mapping
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.master.processes.shared_state import CONTROLLERS, STORE

# The metrics that describe the whole master, by the start of their names, and the process that knows them.
_OF_THE_MASTER: Final = {
    "orchestra_store_unavailable": CONTROLLERS,
    "orchestra_store_": STORE,
    "orchestra_raft_": STORE,
    "orchestra_backup": STORE,
    "orchestra_agents_connected": CONTROLLERS,
    "etcd_server_is_leader": CONTROLLERS,
    "apiserver_storage_objects": CONTROLLERS,
    "kube_": CONTROLLERS,
}


def merged(scrapes: Mapping[str, Metrics]) -> Metrics:
    """Returns the scrapes of processes, by their names, as one.

    What each process counts for itself gets the label `process`, so that a restart resets only its series.
    """
    whole = Metrics()
    for process, scrape in scrapes.items():
        for name, lines in scrape.families.items():
            head = lines[:2]
            samples = lines[2:]
            source = next((each for start, each in _OF_THE_MASTER.items() if name.startswith(start)), None)
            if source is None:
                whole.families.setdefault(name, head).extend(_labelled(each, process) for each in samples)
            elif source == process or name not in whole.families:
                whole.families[name] = lines
    return whole


def _labelled(sample: str, process: str) -> str:
    if "{" in sample:
        return sample.replace("{", f'{{process="{process}",', 1)
    return sample.replace(" ", f'{{process="{process}"}} ', 1)
