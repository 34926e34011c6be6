"""A web service that starts a Job for each POST, and streams its output.

python job_service.py 8000
curl --no-buffer --request POST localhost:8000
"""

import sys
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from orchestra.base.errors import NotFound
from orchestra.client import SyncClient
from orchestra.objects.kinds import JOB, POD
from orchestra.pb import batch, core, meta

NAMESPACE = "default"
POLL_SECONDS = 0.2
# Without an image, the command runs from the node's own file system.
WORK = core.Container(name="work", command=["sh", "-c", "for n in 1 2 3; do echo step $n; sleep 0.3; done"])
REPORT = batch.Job(
    metadata=meta.ObjectMeta(generateName="report-", namespace=NAMESPACE),
    spec=batch.JobSpec(
        template=core.PodTemplateSpec(spec=core.PodSpec(containers=[WORK], restartPolicy="Never")),
        backoffLimit=0,
        activeDeadlineSeconds=300,
        ttlSecondsAfterFinished=600,
    ),
)

# All threads share one client.
client = SyncClient()


def outcome_of(job: str) -> str | None:
    """Returns None until the Job has ended, which is at its deadline at the latest."""
    try:
        conditions = client.get(JOB, NAMESPACE, job).status.conditions
    except NotFound:
        return "Deleted"
    for condition in conditions:
        if condition.type in ("Complete", "Failed") and condition.status == "True":
            return condition.type
    return None


def output_of(job: str) -> Iterator[bytes]:
    """Yields the log of the Job's pod as it is written. A Job may also end before any pod has started."""
    while True:
        has_ended = outcome_of(job) is not None
        for pod in client.list(POD, NAMESPACE, labels=f"job-name={job}"):
            if pod.status.phase != "Pending":
                with client.logs(NAMESPACE, pod.metadata.name, follow=True) as log:
                    yield from log
                return
        if has_ended:
            return
        time.sleep(POLL_SECONDS)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        job = client.create(REPORT).metadata.name
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        for data in output_of(job):
            self.wfile.write(data)
        while (outcome := outcome_of(job)) is None:
            time.sleep(POLL_SECONDS)
        self.wfile.write(f"{job}: {outcome}\n".encode())


port = int(sys.argv[1]) if len(sys.argv) > 1 else 8000
with client, ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
    print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
