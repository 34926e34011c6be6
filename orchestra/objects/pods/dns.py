"""A pod's host name, and the limits of its resolv.conf.

Source: resolv.conf(5), sethostname(2); Kubernetes' MaxDNSNameservers, MaxDNSSearchPaths and
MaxDNSSearchListChars.
"""

from orchestra.objects import names
from orchestra.pb import core

NAMESERVERS_MAX = 3
SEARCHES_MAX = 32
SEARCH_LINE_MAX = 2048
DOMAIN_MAX = 253
HOSTNAME_MAX = 64
DEFAULT_DOMAIN = "cluster.local"


def short_name(pod: core.Pod) -> str:
    """The pod's host name without a domain, cut to the 63 characters of a label."""
    return (pod.spec.hostname or pod.metadata.name)[:63].rstrip("-.")


def full_name(pod: core.Pod, domain: str) -> str:
    """The pod's name in the cluster's DNS, "" if it has no subdomain."""
    subdomain = pod.spec.subdomain
    return f"{short_name(pod)}.{subdomain}.{pod.metadata.namespace}.svc.{domain}" if subdomain else ""


def is_hostname(text: str) -> bool:
    """Whether a text is valid both as the kernel's host name and as a DNS name."""
    return len(text) <= HOSTNAME_MAX and names.dns_subdomain(text) is None


def hostname_of(pod: core.Pod, domain: str) -> str:
    """Returns what `hostname` prints in the pod: the short name, unless a valid other one is asked for."""
    wanted = pod.spec.hostnameOverride or (full_name(pod, domain) if pod.spec.setHostnameAsFQDN else "")
    return wanted if wanted and is_hostname(wanted) else short_name(pod)


def is_word(text: str) -> bool:
    """Whether a text stays one word in resolv.conf or the hosts file."""
    return text.split() == [text]
