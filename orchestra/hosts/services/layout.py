"""The paths, time limits and environment of a master or an agent that runs as a system service.

A "role" is one of these two programs. The paths must never change, because one release of Orchestra manages
the services that another release has installed.
"""

from pathlib import Path

MASTER = "master"
AGENT = "agent"
# On a machine with both roles, they start in this order.
ROLES = (MASTER, AGENT)
# The default data directory of each role.
DATA_DIRS = {MASTER: "/var/lib/orchestra", AGENT: "/var/lib/orchestra-agent"}
# The folder into which `orchestra fleet` installs releases.
INSTALL_DIR = "/opt/orchestra"
# Holds a snapshot of the store while it is saved or restored, outside the data directories.
RESTORE_FOLDER = "/var/lib/orchestra-restore"
# Lists the Unix users to whom `orchestra install` has given a context, so that `uninstall` finds them.
ACCOUNTS_FILE = "/etc/orchestra/accounts"
# Lists the rules that `orchestra fleet` has added to the machine's firewall.
FIREWALL_RECORD = "/etc/orchestra/firewall"
# The variables that both services get, besides SERVICE_ENVIRONMENT. See `environment.py`.
ENVIRONMENT_FILE = "/etc/orchestra/environment"
# The prefixes of environment variables that set flags. For example, ORCHESTRA_AGENT_NAME sets --name.
FLAG_VARIABLE_PREFIXES = {MASTER: "ORCHESTRA_MASTER_", AGENT: "ORCHESTRA_AGENT_"}

# A process that sends no watchdog notification (sd_notify) for this long is aborted and restarted.
WATCHDOG_SECONDS = 60
# How long a process may take to become ready. A master on a Raspberry Pi may have a large database to load.
START_SECONDS = 300
# How long a process may take to stop. An agent asks the service manager for more time (EXTEND_TIMEOUT_USEC)
# if its --shutdown-grace-period needs it.
STOP_SECONDS = 90
# The limit on open file descriptors (RLIMIT_NOFILE).
OPEN_FILES_MAX = 1 << 20
# Each role's oom_score_adj. These are lower than any pod's, so that the kernel kills pods first.
OOM_SCORES = {"master": -998, "agent": -999}
# A service gets these variables, whether it is started at boot or from a user's shell.
SERVICE_ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LANG": "C.UTF-8",
}


class ServiceLayout:
    """The paths of one role's service files. `root` is the file system's root, which tests replace."""

    def __init__(self, role: str, root: Path = Path("/")) -> None:
        self.role = role
        self.root = root
        self.name = name = f"orchestra-{role}"
        # The YAML file with the role's flags.
        self.config = root / f"etc/orchestra/{role}.yaml"
        self.environment = root / ENVIRONMENT_FILE.lstrip("/")
        # The file that starts the service at boot. A machine uses one of the three: systemd's, OpenRC's, or
        # cron's if it has neither of those.
        self.unit = root / f"etc/systemd/system/{name}.service"
        self.init_script = root / f"etc/init.d/{name}"
        self.cron = root / f"etc/cron.d/{name}"
        # The unit or init script that runs `orchestra service guard` at boot. Only an agent has one.
        self.guard_unit = root / f"etc/systemd/system/{name}-guard.service"
        self.guard_script = root / f"etc/init.d/{name}-guard"
        # The nft commands that it loads. They are not in the data directory, which may be mounted later.
        self.guard_rules = root / f"etc/orchestra/{role}-guard.nft"
        # Without systemd, Orchestra's own supervisor (`supervisor.py`) runs the service and restarts it. Only
        # then do these exist: the supervisor's state and sd_notify socket, and the current and previous log.
        self.state = root / f"run/{name}.state"
        self.socket = root / f"run/{name}.notify"
        self.log = root / f"var/log/{name}.log"
        self.old_log = root / f"var/log/{name}.log.1"

    def command(self, program: str) -> list[str]:
        """Returns the command line that the service runs. `program` is the path of `orchestra`."""
        return [program, self.role, "--config", str(self.config)]
