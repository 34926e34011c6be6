"""Implements `orchestra config`, which shows and changes the command line's configuration file.

The file is Orchestra's counterpart of a kubeconfig. Each of its contexts holds the addresses of a cluster's
masters, a default namespace, the user's credentials, and the CA certificates that the client trusts.
"""

import contextlib
import os

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import STANDARD_INPUT_PATH
from orchestra.cli.command import Command
from orchestra.cli.config import with_context, with_credential_flags
from orchestra.cli.flags import NO_HEADERS, OUTPUT, Flag
from orchestra.cli.printing.structured import FORMATTERS
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.standard_output import make_private
from orchestra.client.context_writing import config_content, save_config
from orchestra.client.contexts import Config, Context, load_config
from orchestra.client.credentials import credentials_of_context


def _context_name_argument(session: Session) -> str:
    if len(session.arguments) != 1:
        raise UsageError("exactly one context NAME is required")
    return session.arguments[0]


def _check_context_exists(config: Config, name: str) -> None:
    if name not in config.contexts:
        known = ", ".join(config.contexts) or "none"
        raise OrchestraError(f'no context exists with the name: "{name}" (there is: {known})')


async def _get_contexts(session: Session) -> int:
    config = load_config(os.environ)
    names = session.arguments or sorted(config.contexts)
    for name in names:
        _check_context_exists(config, name)
    if session.options.output == "name":
        session.write("".join(name + "\n" for name in names))
        return 0
    rows = [
        [
            "*" if name == config.current else "",
            name,
            config.contexts[name].server,
            config.contexts[name].namespace,
        ]
        for name in names
    ]
    header = ["CURRENT", "NAME", "SERVER", "NAMESPACE"]
    session.write(plain_table(header, rows, headers=not session.options.no_headers))
    return 0


async def _current_context(session: Session) -> int:
    session.reject_arguments()
    config = load_config(os.environ)
    if not config.current:
        raise OrchestraError("current-context is not set")
    session.print_line(config.current)
    return 0


async def _use_context(session: Session) -> int:
    name = _context_name_argument(session)
    config = load_config(os.environ)
    _check_context_exists(config, name)
    save_config(config._replace(current=name))
    session.print_line(f'Switched to context "{name}".')
    return 0


async def _set_context(session: Session) -> int:
    config = load_config(os.environ)
    if session.options.current:
        if session.arguments:
            raise UsageError("you cannot specify both a context name and --current")
        name = config.current
        if not name:
            raise OrchestraError("no current context is set")
    else:
        name = _context_name_argument(session)
    server = session.options.server if "server" in session.given_flags else None
    namespace = session.options.namespace if "namespace" in session.given_flags else None
    existed = name in config.contexts
    config = with_context(config, name, server, namespace)
    context = config.contexts[name]
    credentials = with_credential_flags(credentials_of_context(context), session.options)
    context = context._replace(
        authorities=credentials.authorities,
        certificate=credentials.certificate,
        key=credentials.key,
        token=credentials.token,
        login_file=credentials.login_file,
    )
    _save_context(config, name, context)
    session.print_line(f'Context "{name}" {"modified" if existed else "created"}.')
    return 0


def _save_context(config: Config, name: str, context: Context) -> None:
    save_config(config._replace(contexts={**config.contexts, name: context}))


async def _import_contexts(session: Session) -> int:
    path = session.single_argument("FILE")
    config = load_config()
    # An empty path would make `load_config` read the default file, so `config import ""` passes the directory
    # "/", which cannot be read.
    file_config = load_config({"ORCHESTRA_CONFIG": STANDARD_INPUT_PATH if path == "-" else path or "/"})
    if not file_config.contexts:
        raise OrchestraError(
            f"{path}: does not exist, or has no context: name a file from `orchestra user create`"
        )
    if session.options.name and len(file_config.contexts) > 1:
        raise UsageError(f"--name is for a file with one context, and {path} has {len(file_config.contexts)}")
    imported = {session.options.name or name: context for name, context in file_config.contexts.items()}
    for name, context in imported.items():
        if config.contexts.get(name, context) != context and not session.options.overwrite:
            raise OrchestraError(f'another context is named "{name}": add --name NAME, or --overwrite')
    current = config.current or next(iter(imported))
    save_config(config._replace(current=current, contexts={**config.contexts, **imported}))
    for name in imported:
        advice = ", and in use." if name == current else f". To use it: orchestra config use-context {name}"
        session.print_line(f'Context "{name}" imported{advice}')
    return 0


async def _rename_context(session: Session) -> int:
    if len(session.arguments) != 2 or not session.arguments[1]:
        raise UsageError("the context's NAME and its NEW_NAME are required")
    old_name, new_name = session.arguments
    config = load_config()
    _check_context_exists(config, old_name)
    if new_name in config.contexts:
        raise OrchestraError(
            f'cannot rename the context "{old_name}": the context "{new_name}" already exists'
        )
    contexts = {new_name if name == old_name else name: context for name, context in config.contexts.items()}
    save_config(Config(config.path, new_name if config.current == old_name else config.current, contexts))
    session.print_line(f'Context "{old_name}" renamed to "{new_name}".')
    return 0


async def _refresh_authorities(session: Session) -> int:
    session.reject_arguments()
    config = load_config()
    name = session.options.context or config.current
    context = config.contexts.get(name, Context())
    if not context.authorities:
        raise OrchestraError("the context has no authority to refresh: see `orchestra config get-contexts`")
    # `session.client` is created at its first use, below. Give it only the saved credentials, so that no flag
    # or environment variable can make the context trust a server that it did not trust before.
    session.credentials = credentials_of_context(context)
    # The cluster's CA certificates change when the CA is rotated.
    _save_context(config, name, context._replace(authorities=await session.client.authorities()))
    session.print_line(f'Context "{name}" trusts the cluster\'s current authority.')
    return 0


async def _delete_context(session: Session) -> int:
    name = _context_name_argument(session)
    config = load_config(os.environ)
    _check_context_exists(config, name)
    remaining = {known: context for known, context in config.contexts.items() if known != name}
    save_config(config._replace(contexts=remaining, current="" if config.current == name else config.current))
    login_file = config.contexts[name].login_file
    if login_file and all(each.login_file != login_file for each in remaining.values()):
        # The file is missing after `orchestra logout`.
        with contextlib.suppress(FileNotFoundError):
            os.unlink(login_file)
    session.print_line(f"deleted context {name} from {config.path}")
    return 0


async def _kubeconfig(session: Session) -> int:
    from orchestra.cli.verbs.kubeconfig import write_kubeconfig

    return await write_kubeconfig(session)


async def _view(session: Session) -> int:
    session.reject_arguments()
    config = load_config(os.environ)
    data = config_content(config, hides_secrets=not session.options.raw)
    output_format = session.options.output or "yaml"
    if output_format not in FORMATTERS:
        raise UsageError("--output must be 'yaml' or 'json'")
    if session.options.raw:
        make_private(session.out)
    session.write(FORMATTERS[output_format](data))
    return 0


_KUBECONFIG_FLAGS = (
    Flag("kubeconfig", "The file, or - for standard output (default: $KUBECONFIG or ~/.kube/config)."),
    Flag("name", "The name of the cluster, the user and the context in the kubeconfig."),
    Flag("overwrite", "Replace entries with that name even if another program wrote them.", type="bool"),
    Flag(
        "master",
        "The masters' addresses as kubectl reaches them (HOST:PORT,...; default: those that this command "
        "uses. If it uses only one of several masters, the addresses that the masters advertise are added).",
        type="list",
    ),
    Flag(
        "direct",
        "Make kubectl always connect to the first master, and not through a local proxy that picks one.",
        type="bool",
    ),
)

COMMANDS = (
    Command(
        "config",
        "Show and change the configuration file ($ORCHESTRA_CONFIG or ~/.orchestra/config.yaml).",
        "SUBCOMMAND [options]",
        examples="""
        orchestra config set-context home --server=192.168.1.10:7070 --namespace=web
        orchestra config use-context home
        """,
        commands=(
            Command("config current-context", "Display the current context.", "", (),
                    "orchestra config current-context", _current_context),
            Command("config delete-context", "Delete a context.", "NAME", (),
                    "orchestra config delete-context home", _delete_context),
            Command("config get-contexts", "List the contexts.", "[NAME...]", (NO_HEADERS, OUTPUT),
                    "orchestra config get-contexts", _get_contexts),
            Command("config import", "Add the context of a file from `orchestra user create`.", "(FILE | -)",
                    (Flag("name", "The name for the context (default: the file's)."),
                     Flag("overwrite", "Replace a context of the same name.", type="bool")),
                    "orchestra config import ada.yaml --name home", _import_contexts),
            Command("config kubeconfig", "Write a kubeconfig for kubectl, helm and k9s.", "[options]",
                    _KUBECONFIG_FLAGS, "orchestra config kubeconfig", _kubeconfig),
            Command("config refresh",
                    "After a rotation of the cluster's CA, make the context stop trusting the retired CA.",
                    "", (),
                    "orchestra config refresh", _refresh_authorities),
            Command("config rename-context", "Rename a context.", "NAME NEW_NAME", (),
                    "orchestra config rename-context ada home", _rename_context),
            Command("config set-context", "Set a context's server, namespace and credentials.",
                    "(NAME | --current) [--server=HOST:PORT] [--namespace=NAMESPACE]",
                    (Flag("current", "Change the current context.", type="bool"),),
                    "orchestra config set-context --current --namespace=shop", _set_context),
            Command("config use-context", "Make a context the current one.", "NAME", (),
                    "orchestra config use-context home", _use_context),
            Command("config view", "Display the configuration.", "[-o json|yaml]",
                    (OUTPUT, Flag("raw", "Also show tokens, keys and certificates.", type="bool")),
                    "orchestra config view", _view),
        ),
    ),
)  # fmt: skip
