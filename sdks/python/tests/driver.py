"""The Python client in the suite for all clients. sdks/suite/driver_test.go has the protocol."""

import json
import signal
import sys
import threading
import traceback
from types import SimpleNamespace

import diarchy
from diarchy.aio import _direct

_direct._CONNECT_AFTER = 1  # so that short cases use direct connections too

named = {}
printing = threading.Lock()


class Interrupt(Exception):
    pass


def interrupt(_, frame):
    """Raises only within the library's acquiring, so that the driver has no race of its own."""
    if any(f.f_locals.get("acquiring") and f is not frame for f, _ in traceback.walk_stack(frame)):
        raise Interrupt


def serve(client, r):
    group, kv = client.group(r.group), client.kv(r.group)
    write = {"timeout": r.timeout, "idempotency_key": r.idempotency}
    match r.op:
        case "put" | "cas":
            return {"number": kv.put(r.key, r.value, revision=r.number if r.op == "cas" else None, **write).revision}
        case "get":
            item = kv.get(r.key, timeout=r.timeout)
            return item and {"value": item.value, "number": item.revision}
        case "delete":
            kv.delete(r.key, **write)
        case "add":
            outcome = kv.add(r.key, r.number, **write)
            return {"number": outcome.number, "duplicate": outcome.duplicate}
        case "swap":
            return {"ok": kv.transact([diarchy.If.value(r.key, r.expect)], [diarchy.Op.put(r.key, r.value)], **write).ok}
        case "list":
            return {"value": " ".join(item.key for item in kv.items(r.key))}
        case "warm":
            while not any(link.takes_direct_request for link in list(client._aio._scopes.background().cluster._open)):
                group.propose(r.value, **write)
        case "create":
            client.create_group_from(r.key, r.group, replicas=r.number, timeout=r.timeout)
        case "propose":
            return {"value": group.propose(r.value, wait=r.wait or None, **write).value}
        case "query":
            return {"value": group.query(r.value, timeout=r.timeout).value}
        case "lock" | "trylock":
            lock = named[r.name] = kv.lock(r.key, ttl=r.ttl, wait=0 if r.op == "trylock" else r.wait or None)
            lock.acquire()
            assert lock.held
            return {"number": lock.token}
        case "interrupt":
            acquiring = True
            signal.setitimer(signal.ITIMER_REAL, r.wait)
            try:
                with kv.lock(r.key, ttl=r.ttl):
                    acquiring = False
            except Interrupt:
                pass
            signal.setitimer(signal.ITIMER_REAL, 0)
            return {"ok": not acquiring}
        case "lost":
            named[r.name].wait_lost()
            assert not named[r.name].held
        case "unlock":
            named[r.name].release()
        case "events":
            named[r.name] = (
                {"kind": "progress" if e.progress else "event", "key": e.topic, "value": e.data, "position": e.position}
                for e in group.events(r.key, after=r.after or None, progress=True)
            )
        case "watch":
            named[r.name] = (
                {"kind": c.kind, "key": c.item and c.item.key, "value": c.item and c.item.value, "position": c.position}
                for c in kv.watch(r.key, after=r.after or None)
            )
        case "next":
            return next(named[r.name])
        case _:
            return serve_consumer(group, named.setdefault(r.name, SimpleNamespace()), r)


def serve_consumer(group, sink, r):
    def move_back(previous, last):
        if r.expect == "undo" and sink.stored == previous:
            sink.stored = last

    match r.op:
        case "create-consumer":
            group.create_consumer(r.key, topic=r.value, prefix=True)
        case "consumers":
            return {"value": " ".join(f"{c.name}:{c.events}" for c in group.consumers())}
        case "oldest":
            return {"position": next(c.oldest for c in group.consumers() if c.name == r.key)}
        case "skip":
            group.skip_events(r.key, r.after)
        case "resume":
            group.resume_consumer(r.key, r.after)
        case "delete-consumer":
            group.delete_consumer(r.key)
        case "consume":
            undo = move_back if r.expect else None
            sink.loop = group.consume(r.key, position=lambda: sink.stored, undo=undo, max_events=r.number, lease=r.ttl)
        case "batch":
            sink.stored = r.after
            sink.batch = next(sink.loop)
            return {"value": b"".join(e.data for e in sink.batch), "key": sink.batch.previous, "position": sink.batch.last}
        case "ack":
            sink.batch.ack(r.after or None)
            return {"ok": sink.batch.active}
        case "leave":
            sink.loop.close()


def answer(client, request):
    try:
        reply = serve(client, request) or {}
    except diarchy.Error as e:
        reply = {"code": e.code, "happened": e.happened, "message": e.message, "index": e.index, "duplicate": e.duplicate}
        reply["position"] = e.last_event
        assert isinstance(e, diarchy.ConsumerRewound) == (e.code == "consumer_rewound")
    except BaseException:
        reply = {"code": "exception", "message": traceback.format_exc()}
    with printing:
        print(json.dumps({"id": request.id, **reply}, default=bytes.decode), flush=True)


def main():
    lines = (SimpleNamespace(**json.loads(line)) for line in sys.stdin.buffer)
    s = next(lines)
    signal.signal(signal.SIGALRM, interrupt)
    tls = diarchy.TLS(s.ca, s.cert or None, s.key or None) if s.ca else None
    options = {"dead_after": s.dead_after} if s.dead_after else {}
    with diarchy.Client(*s.addresses, token=s.token, tls=tls, timeout=60, zone=s.zone, **options) as client:
        for request in lines:
            if request.op == "interrupt":  # only this thread gets signals
                answer(client, request)
            else:
                threading.Thread(target=answer, args=(client, request), daemon=True).start()


if __name__ == "__main__":
    main()
