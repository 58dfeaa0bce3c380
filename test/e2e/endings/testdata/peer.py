"""The grpcio peer of the endings test; ../peer_test.go describes its commands."""

import sys
import threading
import time
from concurrent import futures

import grpc

printing = threading.Lock()


def say(*words):
    with printing:
        print(*words, flush=True)


def message(index, size):
    return bytes([index % 251]) * size


def next_count(count, got, size):
    return count + 1 if count >= 0 and got == message(count, size) else -1


def serve_call(requests, context):
    call_id, responses, size, awaited, then = dict(context.invocation_metadata())["plan"].split()
    say(call_id, "started")
    ended = threading.Event()
    context.add_callback(ended.set)
    if then == "hold":
        context.add_callback(lambda: say(call_id, "canceled"))
    if int(awaited) >= 0:
        time.sleep(0.1)
        count = 0
        for got in requests:
            count = next_count(count, got, int(size))
        if count != int(awaited):
            context.abort(grpc.StatusCode.DATA_LOSS, f"got {count} requests")
    for i in range(int(responses)):
        yield message(i, int(size))
    if then == "fail":
        context.abort(grpc.StatusCode.ABORTED, "as planned")
    if then == "reset":
        context.cancel()
    if then != "finish":
        ended.wait()


def run_server(port, age_ms):
    options = [("grpc.max_connection_age_ms", age_ms)] if age_ms else []
    server = grpc.server(futures.ThreadPoolExecutor(16), options=options)
    methods = {"Call": grpc.stream_stream_rpc_method_handler(serve_call)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("endings.Test", methods)])
    server.add_insecure_port(f"0.0.0.0:{port}")
    server.start()
    say("server ready")
    for _ in sys.stdin:
        server.stop(60).wait()


class Call:
    def __init__(self, call_id, target, deadline_ms, requests, half_closes, *plan):
        self.id = call_id
        self.responses, self.size = int(plan[0]), int(plan[1])
        self.ended = threading.Event()
        self.channel = grpc.insecure_channel(target, options=[("grpc.use_local_subchannel_pool", 1)])
        self.stream = self.channel.stream_stream("/endings.Test/Call")(
            self.requests(int(requests), half_closes == "true"),
            timeout=int(deadline_ms) / 1000,
            metadata=[("plan", " ".join([call_id, *plan]))],
        )

    def requests(self, count, half_closes):
        for i in range(count):
            yield message(i, self.size)
        if not half_closes:
            self.ended.wait()

    def read(self):
        count = 0
        try:
            for got in self.stream:
                count = next_count(count, got, self.size)
                if count == self.responses:
                    say(self.id, "all")
        except grpc.RpcError as error:
            print(self.id, error, file=sys.stderr)
        say(self.id, "end", self.stream.code().value[0], count)
        self.ended.set()
        self.channel.close()


def run_client():
    calls = {}
    for line in sys.stdin:
        call_id, command, *args = line.split()
        if command == "call":
            calls[call_id] = Call(call_id, *args)
        elif command == "read":
            threading.Thread(target=calls[call_id].read, daemon=True).start()
        else:
            calls[call_id].stream.cancel()


if sys.argv[1] == "server":
    run_server(sys.argv[2], int(sys.argv[3]))
else:
    run_client()
