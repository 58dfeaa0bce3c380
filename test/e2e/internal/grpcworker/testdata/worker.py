"""The grpcio worker of the differential tests; ../worker.go describes its commands."""

import functools
import os
import sys
import threading

import grpc

DEADLINE = int(os.environ.get("DEADLINE_MS", "20000")) / 1000
LOOKUP_INTERVAL_MS = 100 if os.environ.get("RESOLVE_FREELY") else 30000
channels = {}
printing = threading.Lock()


def respond(call_id, code, text):
    with printing:
        print(call_id, code, *text.split(), flush=True)


def respond_unary(call_id, call):
    if call.code() == grpc.StatusCode.OK:
        respond(call_id, 0, call.result()[2:].decode())
    else:
        respond(call_id, call.code().value[0], call.details())


def watch(call_id, stream):
    try:
        for message in stream:
            respond(call_id, 0, message[2:].decode())
    except grpc.RpcError as error:
        respond(call_id, error.code().value[0], error.details())


def run(call_id, verb, target, path, *headers):
    if target not in channels:
        name, _, policy = target.partition("#")
        options = [
            ("grpc.lb_policy_name", policy or "round_robin"),
            ("grpc.dns_min_time_between_resolutions_ms", LOOKUP_INTERVAL_MS),
        ]
        channels[target] = grpc.insecure_channel(name, options)
    if verb == "watch":
        threading.Thread(target=watch, args=(call_id, channels[target].unary_stream(path)(b""))).start()
        return
    metadata = [tuple(header.split("=")) for header in headers]
    call = channels[target].unary_unary(path).future(b"", timeout=DEADLINE, metadata=metadata)
    call.add_done_callback(functools.partial(respond_unary, call_id))


for line in sys.stdin:
    run(*line.split())
for channel in channels.values():
    channel.close()
