"""The pods of autoscaling.py: an HTTP server that works for each request, and answers with its pod's name."""

import contextlib
import os
import socket
import time

WORK_SECONDS = 0.01


def main() -> None:
    """Serves one connection after another."""
    answer = (
        f"HTTP/1.0 200 OK\r\nContent-Length: {len(os.environ['POD'])}\r\n\r\n{os.environ['POD']}".encode()
    )
    with socket.create_server((os.environ["HOST"], int(os.environ["PORT"]))) as server:
        while True:
            connection, _ = server.accept()
            # A probe sends nothing, and a client may leave at any time.
            with connection, contextlib.suppress(ConnectionError):
                if connection.recv(4096):
                    end = time.process_time() + WORK_SECONDS
                    while time.process_time() < end:
                        pass
                    connection.sendall(answer)


if __name__ == "__main__":
    main()
