"""A server of grpcio that serves a descriptor set and reflects it (v1alpha).

    server.py DESCRIPTOR-SET ADDRESS [without]

Unary methods are answered with its own name, as a google.protobuf.StringValue.
It prints where it listens, and serves until it is killed. With "without" it
serves no reflection.
"""
import sys
from concurrent import futures

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool
from grpc_reflection.v1alpha import reflection


def load(path, pool):
    """Puts a descriptor set into the pool, imports first, and returns its files."""
    with open(path, "rb") as f:
        files = {fd.name: fd for fd in descriptor_pb2.FileDescriptorSet.FromString(f.read()).file}
    done = set()

    def add(name):
        if name in done or name not in files:
            return
        done.add(name)
        for dep in files[name].dependency:
            add(dep)
        pool.AddSerializedFile(files[name].SerializeToString())

    for name in files:
        add(name)
    return files


def main(path, address, without=None):
    pool = descriptor_pool.DescriptorPool()
    services = {}
    for fd in load(path, pool).values():
        for service in fd.service:
            services[f"{fd.package}.{service.name}"] = service
    server = grpc.server(futures.ThreadPoolExecutor(max_workers=4))
    say = b"\x0a\x06grpcio"
    for name, service in services.items():
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(name, {
            m.name: grpc.unary_stream_rpc_method_handler(lambda *_: iter(()))
            if m.server_streaming else grpc.unary_unary_rpc_method_handler(lambda *_: say)
            for m in service.method
        }),))
    if without is None:
        reflection.enable_server_reflection([reflection.SERVICE_NAME, *services], server, pool)
    port = server.add_insecure_port(address)
    server.start()
    print(f"listening {address.rpartition(':')[0]}:{port}", flush=True)
    server.wait_for_termination()


main(*sys.argv[1:])
