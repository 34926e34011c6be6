"""Answers ACME DNS-01 challenges (RFC 8555, §8.4), which prove control of a name with a TXT record.

Unlike HTTP-01, this needs no connection from the CA to the cluster, and can prove a wildcard. See
docs/how-to/dns-challenges.md.

In the leader:

- `zone_index` follows the Secrets in which administrators describe their DNS zones.
- `solver` adds the records, waits until they are visible, and removes them again.
- `zone_tester` tests a zone's credentials when an administrator asks for that.

In the child process that runs the ACME client, and only once an order needs DNS-01:

- `calls` has the operations that `solver` calls.
- `nameservers` finds and queries the authoritative servers of a name.
- `rfc2136`, `route53` and `lexicon_providers` write records. `contract` has what they share.
"""
