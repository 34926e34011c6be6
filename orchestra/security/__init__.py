"""Authentication, authorization, and the cluster's keys and certificates.

`auth` has the authorization rules as pure functions. `pki` has the formats of keys, certificates and tokens.
`access` applies both to every call that a master (a control plane server) serves; start reading there. Agents
(the node daemons, like the kubelet) use `auth` and `pki` but not `access`, so this file imports nothing.
"""
