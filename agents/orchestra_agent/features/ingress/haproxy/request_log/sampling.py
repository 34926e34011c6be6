"""Spares the ingress proxy most records of a busy route's successful requests, while its counts stay exact.

A record costs about 7% of the cheapest request, and as much again in the agent. So the agent adds the busiest
routes to a map in the running HAProxy. For these, HAProxy only increments a counter in a stick table if the
response is small and has a status 2xx. A few of these requests still get a record, with a mark. Such a
"sample" tells the agent the latency, and is not counted a second time.

A key of the map is a "suffix": the end of a route's value in routes.map, as `labels.py` defines it. Its value
is a number, which is the route's key in the stick table.
"""

from typing import Final

from orchestra_agent.features.ingress.haproxy.spec import section

# The file is empty, because the map is changed only through the runtime API.
BUSY_MAP: Final = "busy.map"
TABLE: Final = "sampled"
# One request of this many is a sample. It is a prime, so that it is no multiple of a client's cycle of URLs.
_SAMPLE_INTERVAL: Final = 97
# Longer responses, and those without a length, always get a record, because they may still break off.
_BODY_BYTES_MAX: Final = 16384
# Entries stay until the worker exits. If the table is full, further routes get their records as usual.
TABLE_SECTION: Final = f"backend {TABLE}\n" + section(
    ["stick-table type integer size 2000 nopurge store http_req_cnt"]
)
# This sample fetch has no value unless the table has counted the request. That also holds for a route whose
# three rate limits leave no stick counter free, because their tables do not store `http_req_cnt`.
_COUNT: Final = "sc2_http_req_cnt"
SAMPLING_RULES: Final = (
    f"http-response track-sc2 var(txn.to),map_end_int({BUSY_MAP}) table {TABLE}"
    f" if {{ status 200:299 }} {{ res.hdr_val(content-length) le {_BODY_BYTES_MAX} }}",
    f"http-response set-log-level silent if {{ {_COUNT},mod({_SAMPLE_INTERVAL}) gt 0 }}",
)
# The log format of the mark, which is "1" for a sample and empty otherwise.
SAMPLE_MARK: Final = f"%{{-M}}[{_COUNT},or(1),and(1)]"
