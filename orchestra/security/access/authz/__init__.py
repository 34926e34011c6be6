"""Authorizes API requests from informer caches. The pure matching of rules is in
`orchestra.security.auth`.
"""
