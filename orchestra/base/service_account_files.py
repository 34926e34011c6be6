"""Where a pod finds the files of its ServiceAccount. The agent writes them, and the client reads them."""

MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
# Names the folder, also on nodes that cannot mount it.
VARIABLE = "ORCHESTRA_SERVICE_ACCOUNT"

TOKEN = "token"
AUTHORITIES = "ca.crt"
NAMESPACE = "namespace"
# The masters' addresses, with commas.
SERVER = "server"
