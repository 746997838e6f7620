"""A client that knows no Rust: stubs from the .proto, health from what reflection tells.

client.py WORK socket PATH            all of it, over the unix socket of one director
client.py WORK tls HOST:PORT NAME PEM the same checks of health and reflection, over mutual TLS
client.py WORK calls HOST:PORT NAME PEM
                                      makes every call, empty, and says which are refused
client.py WORK stranger HOST:PORT     without a certificate: each call is refused
client.py WORK health PATH STATUS     waits until health says STATUS
client.py WORK member HOST:PORT NAME PEM COMMAND
                                      proposes a command of the log, as a member does
client.py WORK witness HOST:PORT NAME PEM OWN_ID SERVER_ID
                                      makes the members' calls, and says which are refused
"""

import json
import sys
import threading

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

WORK = sys.argv[1]
sys.path.insert(0, WORK)
import control_pb2
import control_pb2_grpc
import peer_pb2
import peer_pb2_grpc
import reflection_pb2
import reflection_pb2_grpc

# No call of a healthy cluster takes so long.
WITHIN = 20
CONTROL = "leasehold.control.v1.Control"


def reflect(channel, **question):
    stub = reflection_pb2_grpc.ServerReflectionStub(channel)
    request = reflection_pb2.ServerReflectionRequest(**question)
    for answer in stub.ServerReflectionInfo(iter([request]), timeout=WITHIN):
        return answer
    raise AssertionError("no answer")


def services(channel):
    answer = reflect(channel, list_services="")
    return sorted(one.name for one in answer.list_services_response.service)


def described(channel, symbol):
    """The messages of the file that has this symbol, made of what the server tells."""
    answer = reflect(channel, file_containing_symbol=symbol)
    files = answer.file_descriptor_response.file_descriptor_proto
    assert files, answer
    pool = descriptor_pool.DescriptorPool()
    for data in reversed(files):
        pool.Add(descriptor_pb2.FileDescriptorProto.FromString(data))
    return pool


def message(pool, name):
    descriptor = pool.FindMessageTypeByName(name)
    if hasattr(message_factory, "GetMessageClass"):
        return message_factory.GetMessageClass(descriptor)
    return message_factory.MessageFactory(pool).GetPrototype(descriptor)


class Health:
    def __init__(self, channel):
        pool = described(channel, "grpc.health.v1.Health")
        self.request = message(pool, "grpc.health.v1.HealthCheckRequest")
        self.response = message(pool, "grpc.health.v1.HealthCheckResponse")
        path = "/grpc.health.v1.Health/"
        ways = {
            "request_serializer": self.request.SerializeToString,
            "response_deserializer": self.response.FromString,
        }
        self.check_call = channel.unary_unary(path + "Check", **ways)
        self.watch_call = channel.unary_stream(path + "Watch", **ways)

    def name(self, answer):
        status = self.response.DESCRIPTOR.fields_by_name["status"].enum_type
        return status.values_by_number[answer.status].name

    def check(self, service):
        return self.name(self.check_call(self.request(service=service), timeout=WITHIN))

    def wait(self, service, wanted):
        for answer in self.watch_call(self.request(service=service), timeout=WITHIN):
            if self.name(answer) == wanted:
                return
        raise AssertionError("it ended before " + wanted)


def standard(channel):
    names = services(channel)
    assert names == [
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        CONTROL,
    ], names
    reflected = described(channel, CONTROL).FindServiceByName(CONTROL)
    ours = control_pb2.DESCRIPTOR.services_by_name["Control"]
    assert [one.name for one in reflected.methods] == [one.name for one in ours.methods]
    health = Health(channel)
    health.wait(CONTROL, "SERVING")
    assert health.check("") == "SERVING"
    try:
        health.check("nobody")
        raise AssertionError("it knows nobody")
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.NOT_FOUND, error
    print("health and reflection:", ", ".join(names))


DOCUMENT = """
[instance.VI_1]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24"]

[instance.VI_1.director.ds1]
priority = %d
"""


NOTHING = (
    "the configuration has no instances, so it would remove every VIP; "
    "set allow_empty to confirm"
)


def ask(call, request):
    return call(request, timeout=WITHIN)


def refused(call, request, code):
    try:
        answer = ask(call, request)
    except grpc.RpcError as error:
        assert error.code() == code, error
        return error.details()
    raise AssertionError("it was not refused: %s" % answer)


def conversation(channel):
    control = control_pb2_grpc.ControlStub(channel)
    status = json.loads(ask(control.Status, control_pb2.StatusRequest()).json)
    assert len(status["nodes"]) == 3, status
    brief = json.loads(ask(control.Status, control_pb2.StatusRequest(members_only=True)).json)
    assert sorted(brief) == ["cluster", "node", "nodes"] and len(brief["nodes"]) == 3, brief
    print("status of cluster", status["cluster"]["id"])

    before = ask(control.Export, control_pb2.ExportRequest())
    first = control_pb2.ApplyRequest(toml=DOCUMENT % 100, if_revision=before.revision)
    applied = ask(control.Apply, first)
    assert applied.changed and applied.revision > before.revision, applied
    late = control_pb2.ApplyRequest(toml=DOCUMENT % 50, if_revision=before.revision)
    why = refused(control.Apply, late, grpc.StatusCode.ABORTED)
    assert "revision %d" % applied.revision in why and "uid 0" in why, why
    print("a conflict:", why)
    would = control_pb2.ApplyRequest(toml=DOCUMENT % 50, dry_run=True)
    answer = ask(control.Apply, would)
    assert answer.changed and answer.revision == applied.revision, answer
    again = ask(control.Apply, control_pb2.ApplyRequest(toml=DOCUMENT % 100))
    assert not again.changed, again

    bad = control_pb2.ApplyRequest(toml="[instance.VI_1]\npriority = 999\n")
    why = refused(control.Apply, bad, grpc.StatusCode.INVALID_ARGUMENT)
    assert "2:12" in why and "virtual_router_id is missing" in why, why
    for nothing in (control_pb2.ApplyRequest(), control_pb2.ApplyRequest(dry_run=True)):
        why = refused(control.Apply, nothing, grpc.StatusCode.INVALID_ARGUMENT)
        assert why == NOTHING, why
    meant = control_pb2.ApplyRequest(allow_empty=True, dry_run=True)
    answer = ask(control.Apply, meant)
    assert answer.changed and "- instance VI_1" in answer.plan_text, answer
    none = control_pb2.ExplainRequest(instance="VI_9")
    why = refused(control.Explain, none, grpc.StatusCode.NOT_FOUND)
    assert "VI_1" in why, why
    after = ask(control.Export, control_pb2.ExportRequest())
    assert "priority = 100" in after.toml and after.revision == applied.revision, after
    print("revision", after.revision)


def as_witness(channel, own, server):
    raft, lease = peer_pb2_grpc.RaftStub(channel), peer_pb2_grpc.LeaseStub(channel)
    control = control_pb2_grpc.ControlStub(channel)
    vote = {"leader_id": {"term": 1000, "voted_for": own}, "committed": True}
    config = {"apply": {"config": {"global": {}, "instance": {}}}}
    token = {"add_token": {"hash": "0", "role": "director", "expires_unix_ms": 2**60}}

    def message(payload):
        return peer_pb2.RaftMessage(to=server, payload=json.dumps(payload).encode())

    def proposal(command):
        return lease.Propose, peer_pb2.ProposeRequest(command=json.dumps(command).encode())

    def append(command):
        before, log_id = ({"leader_id": 1000, "index": index} for index in (999, 1000))
        entry = {"log_id": log_id, "payload": {"Normal": {"at_unix_ms": 0, "command": command}}}
        return raft.AppendEntries, message({"vote": vote, "prev_log_id": before, "entries": [entry]})

    members = {"log_id": None, "membership": {"configs": [], "nodes": {}}}
    head = {"vote": vote, "meta": {"last_log_id": None, "last_membership": members}, "length": 2}
    removal = control_pb2.ChangeMemberRequest(node="ds2", change="REMOVE")
    for what, (call, request) in {
        "read the status": (control.Status, control_pb2.StatusRequest()),
        "read the configuration": (control.Export, control_pb2.ExportRequest()),
        "record an event": proposal({"record": {"news": []}}),
        "call `Apply`": (control.Apply, control_pb2.ApplyRequest()),
        "call `Apply` as a dry run that tries scripts": (
            control.Apply,
            control_pb2.ApplyRequest(toml=DOCUMENT % 50, dry_run=True, preflight=True),
        ),
        "call `Preflight`": (control.Preflight, control_pb2.PreflightRequest(changes=b"[]")),
        "call `CreateToken`": (control.CreateToken, control_pb2.CreateTokenRequest()),
        "call `Drain`": (control.Drain, control_pb2.DrainRequest()),
        "remove another member": (control.ChangeMember, removal),
        "propose a configuration to the leader": proposal(config),
        "propose a token to the leader": proposal(token),
        "announce another member's start": proposal({"started": {"node": 1, "incarnation": 1}}),
        "as leader, append a configuration": append(config),
        "as leader, append a token among lease changes": append({"leases": {"changes": [token]}}),
        "as leader, send its own snapshot": (raft.Snapshot, iter([message(head), message({})])),
        "as leader, grant a lease": append(
            {"grant": {"group": 1, "holder": 1, "replaces": 0, "cause": "expired"}}
        ),
    }.items():
        try:
            call(request, timeout=WITHIN)
            print(f"| {what} | allowed |")
        except grpc.RpcError as error:
            assert error.code() == grpc.StatusCode.PERMISSION_DENIED, (what, error)
            print(f"| {what} | refused |")


def main():
    way, where = sys.argv[2], sys.argv[3]
    if way in ("tls", "calls", "member", "witness"):
        name, bundle = sys.argv[4], open(sys.argv[5], "rb").read()
        parts = split(bundle)
        credentials = grpc.ssl_channel_credentials(parts["ca"], parts["key"], parts["own"])
        options = [("grpc.ssl_target_name_override", name)]
        channel = grpc.secure_channel(where, credentials, options)
        if way == "tls":
            standard(channel)
        elif way == "calls":
            every_call(channel)
        elif way == "witness":
            as_witness(channel, int(sys.argv[6]), int(sys.argv[7]))
        else:
            propose(channel, sys.argv[6].encode())
    elif way == "stranger":
        name, bundle = sys.argv[4], open(sys.argv[5], "rb").read()
        credentials = grpc.ssl_channel_credentials(split(bundle)["ca"])
        options = [("grpc.ssl_target_name_override", name)]
        channel = grpc.secure_channel(where, credentials, options)
        refused_all(channel)
    else:
        channel = grpc.insecure_channel("unix:" + where)
        if way == "health":
            Health(channel).wait(CONTROL, sys.argv[4])
        else:
            standard(channel)
            conversation(channel)
    print("done")


def every_call(channel):
    for method in control_pb2.DESCRIPTOR.services_by_name["Control"].methods:
        call = channel.unary_stream("/%s/%s" % (CONTROL, method.name))(b"", timeout=WITHIN)
        try:
            next(call)
            code = grpc.StatusCode.OK
        except grpc.RpcError as error:
            code = error.code()
        call.cancel()
        assert code.name not in ("UNAUTHENTICATED", "UNIMPLEMENTED"), (method.name, code)
        print(method.name, "refused" if code.name == "PERMISSION_DENIED" else "allowed")


def propose(channel, command):
    stub = peer_pb2_grpc.LeaseStub(channel)
    answer = stub.Propose(peer_pb2.ProposeRequest(command=command), timeout=WITHIN)
    assert b'"changed":true' in answer.outcome, answer


def refused_all(channel):
    unauthenticated = grpc.StatusCode.UNAUTHENTICATED
    control = control_pb2_grpc.ControlStub(channel)
    print(refused(control.Status, control_pb2.StatusRequest(), unauthenticated))
    plain = {"request_serializer": bytes, "response_deserializer": bytes}
    check = channel.unary_unary("/grpc.health.v1.Health/Check", **plain)
    refused(check, b"", unauthenticated)
    try:
        services(channel)
    except grpc.RpcError as error:
        assert error.code() == unauthenticated, error
        return
    raise AssertionError("reflection is open to strangers")


def split(bundle):
    """The certificate, the key and the CA of a client's file, told apart by their order."""
    blocks, block = [], []
    for line in bundle.splitlines(keepends=True):
        block.append(line)
        if line.startswith(b"-----END"):
            blocks.append(b"".join(block))
            block = []
    keys = [one for one in blocks if b"PRIVATE KEY" in one]
    own, ca = [one for one in blocks if b"PRIVATE KEY" not in one]
    return {"own": own, "key": keys[0], "ca": ca}


# A call that no timeout ends must not hang the test.
guard = threading.Timer(100, lambda: __import__("os")._exit(3))
guard.daemon = True
guard.start()
main()
