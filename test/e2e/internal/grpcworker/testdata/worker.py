"""The grpcio worker of the differential tests; ../worker.go describes its commands."""

import contextlib
import functools
import json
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


def call_limited(call_id, channel, path, limit, seconds, metadata):
    timeout = seconds if limit == "deadline" else None
    is_stream = path.endswith("/Watch")
    start = channel.unary_stream(path) if is_stream else channel.unary_unary(path).future
    call = start(b"", timeout=timeout, metadata=metadata)
    timer = threading.Timer(seconds, call.cancel)
    if limit == "cancel":
        timer.start()
    messages = 0
    if is_stream:
        with contextlib.suppress(grpc.RpcError):
            for _ in call:
                messages += 1
    elif call.code() == grpc.StatusCode.OK:
        messages = 1
    timer.cancel()
    respond(call_id, call.code().value[0], str(messages))


def run_limited(call_id, target, path, limit, ms, *headers):
    seconds = int(ms) / 1000
    config = {"methodConfig": [{"name": [{}], "timeout": f"{seconds}s"}]} if limit == "config" else {}
    key = (target, json.dumps(config))
    if key not in channels:
        channels[key] = grpc.insecure_channel(target, [("grpc.service_config", key[1])])
    metadata = [tuple(header.split("=")) for header in headers]
    threading.Thread(target=call_limited, args=(call_id, channels[key], path, limit, seconds, metadata)).start()


def run(call_id, verb, target, path, *headers):
    if verb == "limited":
        run_limited(call_id, target, path, *headers)
        return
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
