"""`orchestra config` shows and changes the contexts of the configuration file."""

import os

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import STANDARD_INPUT
from orchestra.cli.command import Command
from orchestra.cli.config import with_context, with_flags
from orchestra.cli.flags import NO_HEADERS, OUTPUT, Flag
from orchestra.cli.printing.structured import STRUCTURED
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.client.context_writing import config_content, save_config
from orchestra.client.contexts import Config, Context, load_config
from orchestra.client.credentials import of_context


def _one_name(session: Session) -> str:
    if len(session.words) != 1:
        raise UsageError("exactly one context NAME is required")
    return session.words[0]


def _known(config: Config, name: str) -> None:
    if name not in config.contexts:
        known = ", ".join(config.contexts) or "none"
        raise OrchestraError(f'no context exists with the name: "{name}" (there is: {known})')


async def _get_contexts(session: Session) -> int:
    config = load_config(os.environ)
    names = session.words or sorted(config.contexts)
    for name in names:
        _known(config, name)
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
    session.take_no_words()
    config = load_config(os.environ)
    if not config.current:
        raise OrchestraError("current-context is not set")
    session.say(config.current)
    return 0


async def _use_context(session: Session) -> int:
    name = _one_name(session)
    config = load_config(os.environ)
    _known(config, name)
    save_config(config._replace(current=name))
    session.say(f'Switched to context "{name}".')
    return 0


async def _set_context(session: Session) -> int:
    config = load_config(os.environ)
    if session.options.current:
        if session.words:
            raise UsageError("you cannot specify both a context name and --current")
        name = config.current
        if not name:
            raise OrchestraError("no current context is set")
    else:
        name = _one_name(session)
    server = session.options.server if "server" in session.given else None
    namespace = session.options.namespace if "namespace" in session.given else None
    existed = name in config.contexts
    config = with_context(config, name, server, namespace)
    context = config.contexts[name]
    _save(
        config,
        name,
        Context(context.server, context.namespace, *with_flags(of_context(context), session.options)[:4]),
    )
    session.say(f'Context "{name}" {"modified" if existed else "created"}.')
    return 0


def _save(config: Config, name: str, context: Context) -> None:
    save_config(config._replace(contexts={**config.contexts, name: context}))


async def _import(session: Session) -> int:
    path = session.one_word("FILE")
    config = load_config()
    found = load_config({"ORCHESTRA_CONFIG": STANDARD_INPUT if path == "-" else path or "/"})
    if not found.contexts:
        raise OrchestraError(
            f"{path}: does not exist, or has no context: name a file from `orchestra user create`"
        )
    if session.options.name and len(found.contexts) > 1:
        raise UsageError(f"--name is for a file with one context, and {path} has {len(found.contexts)}")
    new = {session.options.name or name: context for name, context in found.contexts.items()}
    for name, context in new.items():
        if config.contexts.get(name, context) != context and not session.options.overwrite:
            raise OrchestraError(f'another context is named "{name}": add --name NAME, or --overwrite')
    current = config.current or next(iter(new))
    save_config(config._replace(current=current, contexts={**config.contexts, **new}))
    for name in new:
        use = ", and in use." if name == current else f". To use it: orchestra config use-context {name}"
        session.say(f'Context "{name}" imported{use}')
    return 0


async def _rename_context(session: Session) -> int:
    if len(session.words) != 2 or not session.words[1]:
        raise UsageError("the context's NAME and its NEW_NAME are required")
    (old, new), config = session.words, load_config()
    _known(config, old)
    if new in config.contexts:
        raise OrchestraError(f'cannot rename the context "{old}": the context "{new}" already exists')
    contexts = {new if name == old else name: context for name, context in config.contexts.items()}
    save_config(Config(config.path, new if config.current == old else config.current, contexts))
    session.say(f'Context "{old}" renamed to "{new}".')
    return 0


async def _refresh(session: Session) -> int:
    session.take_no_words()
    config = load_config()
    name = session.options.context or config.current
    context = config.contexts.get(name, Context())
    if not context.authorities:
        raise OrchestraError("the context has no authority to refresh: see `orchestra config get-contexts`")
    # Only a master that the context trusts may name its next authority.
    session.credentials = of_context(context)
    _save(config, name, context._replace(authorities=await session.client.authorities()))
    session.say(f'Context "{name}" trusts the cluster\'s current authority.')
    return 0


async def _delete_context(session: Session) -> int:
    name = _one_name(session)
    config = load_config(os.environ)
    _known(config, name)
    left = {known: context for known, context in config.contexts.items() if known != name}
    save_config(config._replace(contexts=left, current="" if config.current == name else config.current))
    session.say(f"deleted context {name} from {config.path}")
    return 0


async def _kubeconfig(session: Session) -> int:
    from orchestra.cli.verbs.kubeconfig import write_kubeconfig

    return await write_kubeconfig(session)


async def _view(session: Session) -> int:
    session.take_no_words()
    config = load_config(os.environ)
    data = config_content(config, hides_secrets=not session.options.raw)
    form = session.options.output or "yaml"
    if form not in STRUCTURED:
        raise UsageError("--output must be 'yaml' or 'json'")
    session.write(STRUCTURED[form](data))
    return 0


_KUBECONFIG_FLAGS = (
    Flag("kubeconfig", "The file, or - for standard output (default: $KUBECONFIG or ~/.kube/config)."),
    Flag("name", "The name of the cluster, the user and the context there."),
    Flag("overwrite", "Replace entries of that name which another program has written.", shape="bool"),
    Flag(
        "master",
        "The masters' addresses as kubectl reaches them (HOST:PORT,...; default: the cluster's address).",
        shape="list",
    ),
    Flag("direct", "Name only the first master, so that the file needs no plugin.", shape="bool"),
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
                     Flag("overwrite", "Replace a context of the same name.", shape="bool")),
                    "orchestra config import ada.yaml --name home", _import),
            Command("config kubeconfig", "Let kubectl, helm and k9s use this cluster.", "[options]",
                    _KUBECONFIG_FLAGS, "orchestra config kubeconfig", _kubeconfig),
            Command("config refresh", "Trust only the cluster's current authority.", "", (),
                    "orchestra config refresh", _refresh),
            Command("config rename-context", "Rename a context.", "NAME NEW_NAME", (),
                    "orchestra config rename-context ada home", _rename_context),
            Command("config set-context", "Set a context's server, namespace and credentials.",
                    "(NAME | --current) [--server=HOST:PORT] [--namespace=NAMESPACE]",
                    (Flag("current", "Change the current context.", shape="bool"),),
                    "orchestra config set-context --current --namespace=shop", _set_context),
            Command("config use-context", "Make a context the current one.", "NAME", (),
                    "orchestra config use-context home", _use_context),
            Command("config view", "Display the configuration.", "[-o json|yaml]",
                    (OUTPUT, Flag("raw", "Also show tokens, keys and certificates.", shape="bool")),
                    "orchestra config view", _view),
        ),
    ),
)  # fmt: skip
