"""The DNS providers through which the cluster can answer ACME DNS-01 challenges, and the options of each.

With this table, a zone's settings can be validated without importing the library dns-lexicon. All providers
except RFC2136 and ROUTE53 are that library's, under its names. A test compares the table with the library.
"""

from typing import Final

RFC2136: Final = "rfc2136"
ROUTE53: Final = "route53"
# This provider has one TXT value for a whole domain, so its challenges are answered one after another.
DUCKDNS: Final = "duckdns"

# The names of each provider's options, separated by spaces. Many providers need only some of their options.
_OPTIONS: Final = {
    "aliyun": "auth-key-id auth-secret",
    "arvancloud": "auth-token",
    "aurora": "auth-api-key auth-secret-key",
    "azure": "auth-client-id auth-client-secret auth-tenant-id auth-subscription-id resource-group",
    "cloudflare": "auth-token auth-username zone-id",
    "cloudns": "auth-id auth-subid auth-subuser auth-password",
    "cloudxns": "auth-token auth-username",
    "conoha": "auth-token auth-region auth-username auth-password auth-tenant-id",
    "constellix": "auth-token auth-username",
    "desec": "auth-token auth-username auth-password",
    "devnomads": "auth-token",
    "digitalocean": "auth-token",
    "dinahosting": "auth-username auth-password",
    "directadmin": "auth-password auth-username endpoint",
    "dnsimple": "auth-token auth-username auth-password auth-2fa",
    "dnsmadeeasy": "auth-token auth-username",
    "dnspark": "auth-token auth-username",
    "dnspod": "auth-token auth-username",
    "dnsservices": "auth-username auth-password",
    "dreamhost": "auth-token",
    "duckdns": "auth-token",
    "dynu": "auth-token",
    "easydns": "auth-token auth-username",
    "easyname": "auth-username auth-password",
    "euserv": "auth-username auth-password",
    "exoscale": "auth-key auth-secret",
    "flexibleengine": "auth-token zone-id",
    "gandi": "auth-token api-protocol",
    "gehirn": "auth-token auth-secret",
    "glesys": "auth-token auth-username",
    "godaddy": "auth-key auth-secret",
    "googleclouddns": "auth-service-account-info private-zone",
    "gratisdns": "auth-username auth-password",
    "henet": "auth-username auth-password",
    "hetzner": "auth-token",
    "hostingde": "auth-token",
    "hover": "auth-username auth-password auth-totp-secret",
    "httpnet": "auth-token",
    "infoblox": "auth-user auth-psw ib-view ib-host",
    "infomaniak": "auth-token",
    "internetbs": "auth-key auth-password",
    "inwx": "auth-username auth-password",
    "ionos": "api-key",
    "joker": "auth-token",
    "linode": "auth-token",
    "linode4": "auth-token",
    "luadns": "auth-token auth-username",
    "memset": "auth-token",
    "misaka": "auth-token",
    "mythicbeasts": "auth-token auth-username auth-password",
    "namecheap": "auth-token auth-username auth-client-ip auth-sandbox",
    "namecom": "auth-token auth-username",
    "namesilo": "auth-token",
    "netcup": "auth-customer-id auth-api-key auth-api-password",
    "nfsn": "auth-token auth-username",
    "njalla": "auth-token",
    "nsone": "auth-token",
    "onapp": "auth-token auth-username auth-server",
    "online": "auth-token",
    "ovh": "auth-entrypoint auth-application-key auth-application-secret auth-consumer-key",
    "plesk": "auth-username auth-password plesk-server",
    "pointhq": "auth-token auth-username",
    "porkbun": "auth-key auth-secret",
    "powerdns": "auth-token pdns-server pdns-server-id",
    "rackspace": "auth-token auth-account auth-username auth-api-key",
    "rage4": "auth-token auth-username",
    "rcodezero": "auth-token",
    "regfish": "auth-api-key",
    "rfc2136": "server tsig-key tsig-secret tsig-algorithm",
    "route53": "access-key-id secret-access-key zone-id endpoint",
    "safedns": "auth-token",
    "sakuracloud": "auth-token auth-secret",
    "scaleway": "auth-secret-key",
    "timeweb": "auth-token",
    "transip": "auth-username auth-api-key auth-key-is-global",
    "ultradns": "auth-token auth-username auth-password",
    "valuedomain": "auth-token",
    "vercel": "auth-token",
    "vultr": "auth-token",
    "wedos": "auth-username auth-pass",
    "yandex": "auth-token",
    "yandexcloud": "auth-token dns-zone-id cloud-id folder-id",
    "zeit": "auth-token",
    "zilore": "auth-key",
    "zonomi": "auth-token auth-entrypoint",
}
PROVIDERS: Final = tuple(_OPTIONS)
# The options that must be set, where that is known. Any other provider needs at least one of its options.
REQUIRED_OPTIONS: Final = {
    RFC2136: ("server", "tsig-key", "tsig-secret"),
    ROUTE53: ("access-key-id", "secret-access-key"),
    "cloudflare": ("auth-token",),
    "gandi": ("auth-token",),
    "namecheap": ("auth-token", "auth-username"),
    "ovh": ("auth-entrypoint", "auth-application-key", "auth-application-secret", "auth-consumer-key"),
    "porkbun": ("auth-key", "auth-secret"),
    "powerdns": ("auth-token", "pdns-server"),
}


def options_of(provider: str) -> list[str]:
    """Returns the names of the options of one of PROVIDERS."""
    return _OPTIONS[provider].split()


def provider_problem(provider: str) -> str:
    """Returns a message if the provider is unknown, and otherwise ""."""
    if provider in _OPTIONS:
        return ""
    import difflib

    similar = difflib.get_close_matches(provider[:40], PROVIDERS, n=1)
    suggestion = f' (did you mean "{similar[0]}"?)' if similar else ""
    return (
        f'the DNS provider "{provider:.40}" is unknown{suggestion}: '
        "`orchestra certificate dns providers` lists the known ones"
    )
