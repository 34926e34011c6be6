"""Describes the agent's settings as a KubeletConfiguration, for /configz of the kubelet's API.

It has only the fields that the agent has a counterpart for. Security scanners and monitoring agents read it.
"""

from orchestra_agent.server.http.access import ALLOWED_SECONDS, AUTHENTICATION_SECONDS, DENIED_SECONDS
from orchestra_agent.settings import AgentSettings


def kubelet_configuration(
    settings: AgentSettings, address: str, port: int, cluster_dns: str, cluster_domain: str
) -> dict[str, object]:
    """Returns the page's JSON. The kubelet's API listens at `address` and `port`, which may be 0."""
    configuration = {
        "address": address,
        "port": port,
        "readOnlyPort": 0,
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True, "cacheTTL": _duration(AUTHENTICATION_SECONDS)},
            "x509": {"clientCAFile": str(settings.data_dir / "identity" / "ca.crt")},
        },
        "authorization": {
            "mode": "Webhook",
            "webhook": {
                "cacheAuthorizedTTL": _duration(ALLOWED_SECONDS),
                "cacheUnauthorizedTTL": _duration(DENIED_SECONDS),
            },
        },
        "rotateCertificates": True,
        "serverTLSBootstrap": True,
        "tlsMinVersion": "VersionTLS12",
        "enableServer": bool(port),
        "enableSystemLogHandler": True,
        "enableProfilingHandler": False,
        "staticPodPath": str(settings.manifest_dir or settings.data_dir / "manifests"),
        "clusterDNS": [cluster_dns] if cluster_dns else [],
        "clusterDomain": cluster_domain,
        "cgroupDriver": "cgroupfs",
        "podPidsLimit": settings.pod_pids_max or -1,
        "systemReserved": dict(settings.reserved),
        "containerLogMaxSize": str(settings.log_bytes_max),
        "containerLogMaxFiles": settings.log_files_max,
        "evictionPressureTransitionPeriod": _duration(settings.pressure_transition_seconds),
        "shutdownGracePeriod": _duration(settings.shutdown_seconds),
        "shutdownGracePeriodCriticalPods": _duration(settings.shutdown_critical_seconds),
        "crashLoopBackOff": {"maxContainerRestartPeriod": _duration(settings.backoff_max_ms / 1000)},
    }
    if settings.node_log_dir is not None:
        configuration["podLogsDir"] = str(settings.node_log_dir / "pods")
    return {"kubeletconfig": configuration}


def _duration(seconds: float) -> str:
    """Formats a duration for Go's `time.ParseDuration`, as in 2m0s."""
    minutes, rest = divmod(seconds, 60)
    return f"{int(minutes)}m{rest:g}s" if minutes else f"{rest:g}s"
