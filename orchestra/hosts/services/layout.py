"""The paths, time limits and environment of a service. All releases must agree on these paths."""

from pathlib import Path

MASTER, AGENT = ROLES = ("master", "agent")
DATA_DIRS = {MASTER: "/var/lib/orchestra", AGENT: "/var/lib/orchestra-agent"}
PROGRAMS = "/opt/orchestra"
# An environment variable that starts with its role's prefix stands for a flag.
PREFIXES = {MASTER: "ORCHESTRA_MASTER_", AGENT: "ORCHESTRA_AGENT_"}

WATCHDOG_SECONDS = 60
# A Raspberry Pi may have a large store to read.
START_SECONDS = 300
# An agent asks for more when its --shutdown-grace-period needs it.
STOP_SECONDS = 90
OPEN_FILES = 1 << 20
# These are lower than any pod's, so that the kernel kills pods first when memory runs out.
OOM_SCORES = {"master": -998, "agent": -999}
# A service gets this fixed environment, whether it is started at boot or from somebody's shell.
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}


class Layout:
    """The files of one role on the machine whose file system begins at `root`."""

    def __init__(self, role: str, root: Path = Path("/")) -> None:
        self.role = role
        self.root = root
        self.name = name = f"orchestra-{role}"
        self.config = root / f"etc/orchestra/{role}.yaml"
        self.unit = root / f"etc/systemd/system/{name}.service"
        self.init_script = root / f"etc/init.d/{name}"
        self.cron = root / f"etc/cron.d/{name}"
        self.state = root / f"run/{name}.state"
        self.socket = root / f"run/{name}.notify"
        self.log = root / f"var/log/{name}.log"
        self.old_log = root / f"var/log/{name}.log.1"

    def command(self, program: str) -> list[str]:
        """Returns the command line that the service runs."""
        return [program, self.role, "--config", str(self.config)]
