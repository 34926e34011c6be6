"""An aggregated server for a pod. It takes only the front proxy, and tells what each request looks like."""

import http.server
import json
import os
import ssl
import sys

KIND = {"group": "shop.example", "version": "v1", "kind": "Thing"}
THING = {"type": "object", "description": "A thing of the shop.", "x-kubernetes-group-version-kind": [KIND]}


def openapi(schemas: str) -> dict:
    response = {"schema": {"$ref": f"#/{schemas}/Thing"}}
    operation = {"responses": {"200": response}, "x-kubernetes-group-version-kind": KIND}
    return {"/apis/shop.example/v1/things": {"get": operation}}


RESOURCES = {"resources": [{"name": "things", "kind": "Thing", "namespaced": True, "verbs": ["get", "list"]}]}
PAGES = {
    "/apis/shop.example/v1": RESOURCES,
    "/apis/metrics.k8s.io/v1beta1": RESOURCES,
    "/openapi/v2": {"paths": openapi("definitions"), "definitions": {"Thing": THING}},
    "/openapi/v3": {"paths": {"apis/shop.example/v1": {"serverRelativeURL": "/x?hash=1"}}},
    "/openapi/v3/apis/shop.example/v1": {
        "paths": openapi("components/schemas"),
        "components": {"schemas": {"Thing": THING}},
    },
}


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def body_size(self) -> int:
        if not self.headers["transfer-encoding"]:
            return len(self.rfile.read(int(self.headers["content-length"] or 0)))
        size = 0
        while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            size += len(chunk)
        return size

    def do_GET(self) -> None:
        path, size = self.path.partition("?")[0], self.body_size()
        if self.headers["upgrade"]:
            self.wfile.write(b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n")
            self.wfile.write(self.rfile.readline())
            self.close_connection = True
        elif "watch=" in self.path:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n{}\n\r\n")
        elif path.endswith("/moved"):
            self.wfile.write(b"HTTP/1.1 302 Found\r\nLocation: /there\r\nContent-Length: 0\r\n\r\n")
        else:
            told = {
                "target": self.path,
                "size": size,
                "headers": [[name.lower(), value] for name, value in self.headers.items()],
                "client": (self.connection.getpeercert() or {}).get("subject"),
                "port": self.client_address[1],
            }
            body = json.dumps(PAGES.get(path, told)).encode()
            head = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
            self.wfile.write(head % len(body) + body)

    do_POST = do_GET


if __name__ == "__main__":
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with open(own := f"/proc/self/fd/{os.memfd_create('own')}", "w") as file:
        file.write(sys.argv[1])
    tls.load_cert_chain(own)
    tls.load_verify_locations(cadata=sys.argv[2])
    tls.verify_mode = ssl.CERT_REQUIRED
    server = http.server.ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()
