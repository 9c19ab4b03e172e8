"""A gRPC server reserves items. Its refusals do not repeat their status in the text."""

import os
from concurrent.futures import ThreadPoolExecutor

import grpc


def reserve(item: bytes, context: grpc.ServicerContext) -> bytes:
    if item == b"unicorn":
        context.abort(grpc.StatusCode.NOT_FOUND, "no such item")
    if item == b"ice":
        context.abort(grpc.StatusCode.UNAVAILABLE, "the freezer is closed")
    return item


handler = grpc.method_handlers_generic_handler("shop.Stock", {"Reserve": grpc.unary_unary_rpc_method_handler(reserve)})
server = grpc.server(ThreadPoolExecutor(), [handler])
server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
server.start()
try:
    server.wait_for_termination()
except KeyboardInterrupt:
    server.stop(5).wait()
