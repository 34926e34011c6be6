"""Computes a pod's host name, and defines the limits of its resolv.conf.

Source: resolv.conf(5), sethostname(2); Kubernetes' MaxDNSNameservers, MaxDNSSearchPaths and
MaxDNSSearchListChars.
"""

from orchestra.objects import names
from orchestra.pb import core

# The most nameservers and search domains in a resolv.conf.
NAMESERVERS_MAX = 3
SEARCHES_MAX = 32
# Lengths in characters: of the whole search list, of one search domain, and of the kernel's host name.
SEARCH_LINE_MAX = 2048
DOMAIN_MAX = 253
HOSTNAME_MAX = 64
# The default DNS domain of a cluster.
DEFAULT_DOMAIN = "cluster.local"


def short_hostname(pod: core.Pod) -> str:
    """Returns the pod's host name without a domain, truncated to the 63 characters of a DNS label."""
    return (pod.spec.hostname or pod.metadata.name)[:63].rstrip("-.")


def qualified_hostname(pod: core.Pod, domain: str) -> str:
    """Returns the pod's fully qualified name in the cluster's `domain`, or "" if it has no subdomain."""
    subdomain = pod.spec.subdomain
    return f"{short_hostname(pod)}.{subdomain}.{pod.metadata.namespace}.svc.{domain}" if subdomain else ""


def is_hostname(text: str) -> bool:
    """Whether a text is valid both as the kernel's host name and as a DNS name."""
    return len(text) <= HOSTNAME_MAX and names.dns_subdomain(text) is None


def hostname_of(pod: core.Pod, domain: str) -> str:
    """Returns what `hostname` prints in the pod.

    That is the hostnameOverride, or the full name with setHostnameAsFQDN. If the pod asks for neither, or
    the requested name fails `is_hostname`, it is the short name.
    """
    requested = pod.spec.hostnameOverride or (
        qualified_hostname(pod, domain) if pod.spec.setHostnameAsFQDN else ""
    )
    return requested if requested and is_hostname(requested) else short_hostname(pod)


def is_single_word(text: str) -> bool:
    """Whether a text is non-empty and has no whitespace, as an entry of resolv.conf or /etc/hosts must."""
    return text.split() == [text]
