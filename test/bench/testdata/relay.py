"""Makes a grpcio call for each line of standard input; see relayConn in balance_relay.go."""

import os
import sys

import grpc

channel = grpc.insecure_channel(sys.argv[1])
pending: dict[str, grpc.Future] = {}  # grpcio cancels a call that nothing refers to


def start(number: str, path: str, milliseconds: str, request: str = "") -> None:
    def finish(call: grpc.Future) -> None:
        del pending[number]
        os.write(1, f"{number} {call.code().value[0]}\n".encode())

    pending[number] = channel.unary_unary(path).future(bytes.fromhex(request), timeout=int(milliseconds) / 1000)
    pending[number].add_done_callback(finish)


for line in sys.stdin:
    start(*line.split())
