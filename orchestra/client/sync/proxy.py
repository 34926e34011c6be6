"""`sync_proxy_request`, which is `proxy_request` for a `SyncClient`.

response = sync_proxy_request(client, "services", "default", "web:http", "/healthz")
"""

from orchestra.client.proxy import proxy_request
from orchestra.client.sync.wrapping import blocking

sync_proxy_request = blocking(proxy_request)
