"""Builds the error message for a command that does not exist, and leads the user to the right one.

People bring the words of Docker, Compose, systemd, k3s and kubeadm. Those get advice from a table. Any other
word gets a suggestion only if it is a typing error, because a command that merely looks similar usually does
something else.
"""

import os
from collections.abc import Iterable, Sequence
from typing import Final

from orchestra.cli import kubectl
from orchestra.objects.kinds import kind_named

# The words of other tools, separated by commas, and what to use in their place. A subcommand follows its
# verb.
ADVICE: Final = {
    "start": (
        "`orchestra up -d` starts a local cluster, `orchestra compose up -d` a Compose project, and "
        "`orchestra service start master` an installed master"
    ),
    "stop, kill, halt, shutdown": (
        "`orchestra down` stops a local cluster, `orchestra compose down` a Compose project, and "
        "`orchestra scale deployment/NAME --replicas=0` one application"
    ),
    "restart": (
        "`orchestra rollout restart deployment/NAME` restarts an application, `orchestra compose restart` "
        "a Compose project, and `orchestra service restart agent` an installed agent"
    ),
    "reload, daemon-reload": (
        "`orchestra service reload master` makes an installed master read its configuration"
    ),
    "init, setup, bootstrap, launch, swarm, cluster create, cluster init, cluster start, cluster up": (
        "`orchestra up -d` starts a cluster on this machine, `orchestra install` makes a permanent one, "
        "and `orchestra fleet up USER@HOST` one on other machines"
    ),
    "enable, service enable": "`orchestra install` makes a cluster that starts at boot",
    "disable, service disable": "`orchestra service uninstall agent` keeps an agent from starting at boot",
    "server": (
        "`orchestra install` makes this machine a master and a node, and `orchestra master` runs only a "
        "master, in the foreground"
    ),
    "join, node add, node join": (
        "`orchestra install --join STRING` joins this machine, with a string from `orchestra token create`"
    ),
    "reset, destroy, leave, cluster delete, cluster down, cluster stop": (
        "`orchestra down` stops a local cluster, `orchestra uninstall` removes an installed one, and "
        "`orchestra fleet reset` a fleet"
    ),
    "fleet down, fleet destroy": "`orchestra fleet reset` removes the cluster from its machines",
    "ps, container, containers, crictl, ctr": (
        "`orchestra get pods` lists the pods, and `orchestra compose ps` the containers of a Compose project"
    ),
    "ls, list": (
        "`orchestra status` shows the applications, and `orchestra get TYPE` lists any type of object"
    ),
    "service ls, service list, service ps": (
        "`orchestra status` shows the applications, and `orchestra get services` their Services"
    ),
    "node ls, node list, machine, machines": "`orchestra get nodes` lists the nodes",
    "volumes, volume list": "`orchestra volume ls` lists the volumes",
    "rm, remove, del": (
        "`orchestra delete TYPE NAME` removes an object, and `orchestra compose down` a Compose project"
    ),
    "deploy, stack, service create": (
        "`orchestra apply -f FILE` deploys manifests, and `orchestra compose up -d` a Compose project"
    ),
    "update": (
        "`orchestra apply -f FILE` updates an application, and `orchestra fleet upgrade` Orchestra itself"
    ),
    "upgrade": "`orchestra fleet upgrade` upgrades a fleet, and `orchestra install --upgrade` this machine",
    "rollback, undo": "`orchestra rollout undo deployment/NAME` returns to the previous version",
    "history": "`orchestra rollout history deployment/NAME` lists an application's versions",
    "build, buildx, image build, image push": (
        "`orchestra push FOLDER NAME:TAG` builds an image, also from a Dockerfile, and stores it"
    ),
    "pull": (
        "nodes pull images when pods need them. `orchestra image pull IMAGE` does it in advance, and "
        "`orchestra compose pull` for a Compose project"
    ),
    "images, image list": "`orchestra image ls` lists the images",
    "rmi": "`orchestra image rm IMAGE` removes an image",
    "prune": "`orchestra image prune` removes unused images",
    "save": "`orchestra image save` writes images to a file",
    "load, import": "`orchestra image load FILE` stores the images of a file",
    "inspect, show, cat": (
        "`orchestra describe TYPE NAME` shows an object, and `orchestra get TYPE NAME -o yaml` all of its "
        "fields"
    ),
    "stats": "`orchestra top pods` and `orchestra top nodes` show CPU and memory usage",
    "info, health, is-active": "`orchestra status` shows the state of the cluster",
    "check, check-config": "`orchestra doctor` checks this machine and the cluster",
    "port": (
        "`orchestra status` shows the applications' addresses, and `orchestra port-forward` opens a local "
        "port"
    ),
    "network, networks": "all pods share one network. `orchestra get services` lists their names and ports",
    "sh, shell, ssh": "`orchestra exec -it POD -- sh` opens a shell in a container",
    "ui, web, gui, open": "`orchestra dashboard` opens the cluster in a browser",
    "context": (
        "`orchestra config get-contexts` lists your clusters, and `orchestra config use-context` selects one"
    ),
    "restore, etcd-snapshot": (
        "`orchestra snapshot save FILE` backs the cluster up, and `orchestra snapshot restore FILE` "
        "restores it"
    ),
    "kubectl, kubeconfig": (
        "most commands of kubectl work directly, as in `orchestra get pods`. `orchestra config kubeconfig` "
        "configures kubectl itself"
    ),
    "helm, chart": (
        "`orchestra apply CHART` installs a chart's folder, and `orchestra config kubeconfig` configures "
        "helm itself"
    ),
    "docker-compose": "use `orchestra compose up -d`",
    "compose scale": "use `orchestra compose up -d --scale SERVICE=3`",
    "compose convert, compose bridge": (
        "`orchestra compose config` prints the project, and `orchestra compose manifests` its manifests"
    ),
    "compose images": "`orchestra compose ps` shows the images, and `orchestra image ls` those on nodes",
    "compose volumes": "`orchestra volume ls -n PROJECT` lists the volumes",
    "compose top": "use `orchestra compose exec SERVICE ps`",
    "compose stats": "`orchestra top pods -n PROJECT` shows CPU and memory usage",
    "compose events": "use `orchestra events --watch -n PROJECT`",
    "compose attach": "use `orchestra attach -it -n PROJECT POD`, with a pod from `orchestra compose ps`",
    "compose watch": "run `orchestra compose up -d --build` after a change",
    "compose push, compose publish": "`orchestra compose build` pushes images to the cluster's own registry",
    "compose commit, compose export": "`orchestra compose cp` copies files out of a container",
}


def unknown_command_message(word: str, known: Iterable[str], parent: str = "") -> str:
    """Returns the error for a word that is none of the `known` commands.

    `parent` is the command whose subcommand was expected, such as "rollout", or "" for a verb.
    """
    known = list(known)
    command = f"orchestra {parent}".rstrip()
    unknown = f'unknown command "{word}" for "{command}"'
    if advice := _advice_for(word, known, parent):
        return f"{unknown}: {advice}"
    if suggestion := misspelled_command(word, known):
        return f'{unknown}, did you mean "{suggestion}"?'
    return f"{unknown} (see {command} --help)"


def _advice_for(word: str, known: list[str], parent: str) -> str:
    typed = f"{parent} {word}".lstrip()
    for words, advice in ADVICE.items():
        if typed in words.split(", "):
            return advice
    if typed in kubectl.VERBS:
        return kubectl.VERBS[typed]
    kind = kind_named(word) if parent in ("", "create") else None
    if kind and not parent:
        return f"`orchestra get {kind.plural}` lists them"
    if kind and kind.singular not in known:
        return f"write a manifest of the {kind.kind}, and use -f"
    if parent in ("", "create") and os.path.isfile(word):
        return f"to deploy a file, use `orchestra {parent or 'apply'} -f {word}`"
    return ""


def misspelled_command(word: str, known: Sequence[str]) -> str:
    """Returns the command of which `word` is a misspelling or the beginning, or ""."""
    word = word.lower()
    # A long word may have two errors. In a short one, two errors usually make it another word.
    errors_max = 2 if len(word) >= 8 else 1
    # Words of very different lengths are left out, which also bounds the work for a long argument.
    distances = {
        name: _edit_distance(word, name) for name in known if abs(len(name) - len(word)) <= errors_max
    }
    nearest = min(distances, key=lambda name: distances[name], default="")
    # Nearly every word of two letters is one edit away from another, such as "cd" from "cp".
    if nearest and distances[nearest] <= errors_max and max(len(word), len(nearest)) > 2:
        return nearest
    longer = [name for name in known if len(word) >= 3 and name.startswith(word)]
    return longer[0] if len(longer) == 1 else ""


def _edit_distance(first: str, second: str) -> int:
    """Counts the insertions, deletions, replacements and swaps of neighbors between two words."""
    # rows[i][j] is the distance between the first i letters of `first` and the first j letters of `second`.
    rows = [list(range(len(second) + 1))]
    for i, letter in enumerate(first, 1):
        row = [i]
        for j, other in enumerate(second, 1):
            distance = min(rows[-1][j] + 1, row[-1] + 1, rows[-1][j - 1] + (letter != other))
            if i > 1 and j > 1 and letter == second[j - 2] and other == first[i - 2]:
                distance = min(distance, rows[-2][j - 2] + 1)
            row.append(distance)
        rows.append(row)
    return rows[-1][-1]
