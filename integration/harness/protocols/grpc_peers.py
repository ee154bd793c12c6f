"""grpcio as client and as server, with messages that are plain bytes."""
import collections
import concurrent.futures
import os

os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")  # child processes only fork to exec
import grpc  # noqa: E402

CODES = {code.value[0]: code for code in grpc.StatusCode}
Result = collections.namedtuple("Result", "code messages details head trailers")
Seen = collections.namedtuple("Seen", "method metadata time_left")


def echo(requests, context):
    yield from requests


def fails(code, **trailers):
    """Returns a script that sends a Trailers-Only response."""
    def script(requests, context):
        list(requests)
        context.set_trailing_metadata(metadata(trailers))
        context.abort(CODES[code], "from the server")
    return script


def metadata(keys):
    return [(name.replace("_", "-"), value) for name, value in keys.items()]


class GrpcServer(grpc.GenericRpcHandler):
    """A gRPC server. The nth script serves the nth call, and the last script serves all further calls.
    `health` maps each service to its serving status."""

    def __init__(self, *scripts, credentials=None, options=(), port=0):
        self.scripts, self.calls, self.health = scripts or (echo,), [], {"": 1}
        self.server = grpc.server(concurrent.futures.ThreadPoolExecutor(32), handlers=[self],
                                  options=[("grpc.so_reuseport", 0), *options])
        address = f"127.0.0.1:{port}"
        self.port = (self.server.add_secure_port(address, credentials)
                     if credentials else self.server.add_insecure_port(address))
        self.server.start()

    def service(self, details):
        if details.method == "/grpc.health.v1.Health/Check":
            return grpc.unary_unary_rpc_method_handler(self.check)

        def serve(requests, context):
            self.calls.append(Seen(details.method, dict(details.invocation_metadata),
                                   context.time_remaining()))
            return self.scripts[min(len(self.calls), len(self.scripts)) - 1](requests, context)
        return grpc.stream_stream_rpc_method_handler(serve)

    def check(self, request, context):
        if (name := request[2:].decode()) not in self.health:
            context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")
        return bytes([8, self.health[name]])

    def stop(self):
        self.server.stop(0).wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()


def channel(*ports, options=()):
    addresses = ",".join(f"127.0.0.1:{port}" for port in ports)
    return grpc.insecure_channel(addresses if len(ports) == 1 else "ipv4:" + addresses,
                                 [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1),
                                  ("grpc.initial_reconnect_backoff_ms", 100),
                                  ("grpc.max_reconnect_backoff_ms", 100), *options])


def begin(through, message=b"x", method="/t.T/M", timeout=20, wait_for_ready=False, **keys):
    return through.unary_stream(method)(message, timeout=timeout, wait_for_ready=wait_for_ready,
                                        metadata=metadata(keys))


def result(running):
    messages = []
    try:
        for message in running:
            messages.append(message)
    except grpc.RpcError:
        pass
    return Result(running.code().value[0], messages, running.details(),
                  dict(running.initial_metadata() or ()), dict(running.trailing_metadata() or ()))


def call(sidecar, *arguments, **keys):
    """Makes one call on a new connection."""
    with channel(sidecar.port) as through:
        return result(begin(through, *arguments, **keys))
