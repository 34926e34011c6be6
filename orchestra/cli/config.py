"""Determines the server, the namespace and the credentials of a command.

Flags take precedence over environment variables, and those over the current context in Orchestra's
configuration file. Inside a pod, the last fallback is the mounted service account directory, where Orchestra
also puts a file with the server's address.
"""

import os
from collections.abc import Mapping
from typing import Any, NamedTuple

from orchestra.base import service_account_files
from orchestra.base.errors import UsageError
from orchestra.client.contexts import Config, Context, load_config
from orchestra.client.credentials import (
    DEFAULT_SERVER,
    Credentials,
    credentials_of_context,
    find_credentials,
    pod_file,
)

DEFAULT_NAMESPACE = "default"


class ConnectionSettings(NamedTuple):
    """The server and the namespace of one command."""

    # The HOST:PORT of one master, or of several, separated by commas.
    server: str
    namespace: str
    # Whether the namespace comes from -n. Then manifests must not name another namespace.
    is_namespace_explicit: bool = False
    # False if `server` is just the default address, where a master on this machine listens.
    is_server_configured: bool = True


def with_context(config: Config, name: str, server: str | None, namespace: str | None) -> Config:
    """Returns the configuration with a context added or changed. An argument of None keeps the old value."""
    before = config.contexts.get(name, Context())
    changed = before._replace(
        server=before.server if server is None else server,
        namespace=before.namespace if namespace is None else namespace,
    )
    return config._replace(contexts={**config.contexts, name: changed})


def resolve_settings(
    *, server: str = "", namespace: str = "", context: str = "", environment: Mapping[str, str] = os.environ
) -> ConnectionSettings:
    """Returns a command's settings. The arguments are the values of --server, --namespace and --context.

    Raises: UsageError for an unknown context.
    """
    config = load_config(environment)
    context_name = context or config.current
    if context_name and context_name not in config.contexts:
        known = ", ".join(config.contexts) or "none"
        raise UsageError(f'context "{context_name}" does not exist in {config.path} (it has: {known})')
    chosen = config.contexts.get(context_name, Context())
    # --context is a flag, so it takes precedence over the environment variable.
    from_environment = "" if context else environment.get("ORCHESTRA_SERVER", "")
    configured_server = (
        server or from_environment or chosen.server or pod_file(service_account_files.SERVER, environment)
    )
    return ConnectionSettings(
        configured_server or DEFAULT_SERVER,
        namespace
        or chosen.namespace
        or pod_file(service_account_files.NAMESPACE, environment)
        or DEFAULT_NAMESPACE,
        bool(namespace),
        bool(configured_server),
    )


def credentials_of(options: Any, server: str) -> Credentials:
    """Returns the credentials for a server, with the overrides from the flags.

    With --context, the credentials are those of that context. Otherwise `find_credentials` chooses them.
    Raises: OrchestraError.
    """
    found = (
        credentials_of_context(load_config().contexts[options.context]).for_server(server)
        if options.context
        else find_credentials(server)
    )
    return with_credential_flags(found, options)._replace(
        as_user=getattr(options, "as"), as_groups=tuple(options.as_group)
    )


def with_credential_flags(credentials: Credentials, options: Any) -> Credentials:
    """Overrides credentials with the flags that are set. Raises: OrchestraError for an unusable file."""
    return credentials.overridden(
        options.certificate_authority, options.client_certificate, options.client_key, options.token
    )
