"""Authorizes API requests from informer caches, with the pure rules of `orchestra.security.auth`."""
