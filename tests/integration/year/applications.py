"""The applications of the operator's year, and the rows that each of their databases must have."""

from dataclasses import dataclass, field

# Like a database, it makes its files if they are missing, and these outweigh its rows.
_SCRIPT = (
    "[ -e /data/tables ] || { head -c 200000 /dev/urandom >/data/tables; : >/data/rows; }; exec sleep 99999"
)
IMAGE_WITH_VOLUME = "database"
# A replica must soon have what a backup has, but each copy starts processes on both nodes.
REPLICATED_CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: copied}
provisioner: orchestra.dev/local
volumeBindingMode: WaitForFirstConsumer
parameters: {copySeconds: "10"}
"""


@dataclass
class Application:
    """A Compose project, or a StatefulSet if it has a `storage_class`. Its name is also its namespace."""

    name: str
    mount: str = ""
    storage_class: str = ""
    can_scale: bool = False
    replicas: int = 1
    version: int = 1
    # The acknowledged rows of each replica that has ever run, and those in the last backup.
    rows: dict[int, list[str]] = field(default_factory=dict)
    saved: dict[int, list[str]] = field(default_factory=dict)

    @property
    def has_folder(self):
        return self.mount.startswith("./")

    @property
    def deploy_command(self):
        return "apply -f app.yaml" if self.storage_class else "compose up -d"

    def files(self):
        return {"app.yaml": self._manifests()} if self.storage_class else {"compose.yaml": self._project()}

    def _project(self):
        return f"""
services:
  db:
    image: {"busybox" if self.mount else IMAGE_WITH_VOLUME}
    restart: always
    stop_grace_period: 1s
    scale: {self.replicas}
    command: [sh, -c, '{_SCRIPT}']
    environment: {{VERSION: "{self.version}"}}
    volumes: [{self.mount}]
volumes: {{{"rows: {}" if self.mount.startswith("rows:") else ""}}}
"""

    def _manifests(self):
        return f"""
apiVersion: v1
kind: Namespace
metadata: {{name: {self.name}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db, namespace: {self.name}}}
spec:
  replicas: {self.replicas}
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: db
          image: busybox
          command: [sh, -c, '{_SCRIPT}']
          env: [{{name: VERSION, value: "{self.version}"}}]
          volumeMounts: [{{name: rows, mountPath: /data}}]
  volumeClaimTemplates:
    - metadata: {{name: rows}}
      spec:
        storageClassName: {self.storage_class}
        accessModes: [ReadWriteOnce]
        resources: {{requests: {{storage: 10Mi}}}}
"""


def applications():
    return [
        Application("blog", mount="./data:/data"),
        Application("notes", mount="rows:/data"),
        Application("wiki", can_scale=True),
        Application("shop", storage_class="local", can_scale=True),
        Application("queue", storage_class="copied"),
    ]
