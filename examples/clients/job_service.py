"""A web service that starts a Job for each POST, and streams its output.

python job_service.py 8000
curl --no-buffer --request POST localhost:8000
"""

import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from orchestra.client import SyncClient
from orchestra.objects.kinds import JOB, POD
from orchestra.pb import batch, core, meta

NAMESPACE = "default"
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


def output_of(job: str) -> Iterator[bytes]:
    """Yields the log of the Job's pod as it is written. A pod that is deleted before its start has none."""
    with client.watch(POD, NAMESPACE, labels=f"job-name={job}") as events:
        for event in events:
            if event.type == "DELETED":
                return
            if event.obj and event.obj.status.phase != "Pending":
                with client.logs(NAMESPACE, event.obj.metadata.name, follow=True) as log:
                    yield from log
                return


def outcome_of(job: str) -> str:
    """Waits until the Job has ended."""
    with client.watch(JOB, NAMESPACE, fields=f"metadata.name={job}") as events:
        for event in events:
            if event.type == "DELETED" or event.obj is None:
                break
            for condition in event.obj.status.conditions:
                if condition.type in ("Complete", "Failed") and condition.status == "True":
                    return condition.type
    return "Deleted"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        job = client.create(REPORT).metadata.name
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        for data in output_of(job):
            self.wfile.write(data)
        self.wfile.write(f"{job}: {outcome_of(job)}\n".encode())


port = int(sys.argv[1]) if len(sys.argv) > 1 else 8000
with client, ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
    print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
