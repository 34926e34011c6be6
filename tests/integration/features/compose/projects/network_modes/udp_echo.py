"""`udp_echo.py PORT NAME` answers each datagram with the name."""

import socket
import sys

with socket.socket(type=socket.SOCK_DGRAM) as server:
    server.bind(("", int(sys.argv[1])))
    while True:
        _, client = server.recvfrom(100)
        server.sendto(sys.argv[2].encode(), client)
