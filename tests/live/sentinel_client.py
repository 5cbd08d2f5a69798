"""Writes through redis-py's stock Sentinel client until its input ends, then counts what is missing.

Arguments: the Sentinels' ports, and the Sentinels' password if they have one.
"""
import select
import sys

import redis
from redis.sentinel import Sentinel

ports = [("127.0.0.1", int(port)) for port in sys.argv[1].split(",")]
login = {"password": sys.argv[2]} if len(sys.argv) > 2 else {}
sentinel = Sentinel(ports, sentinel_kwargs={"socket_timeout": 2, **login}, socket_timeout=2)
others = sentinel.sentinels[0].sentinel_sentinels("lab")
assert sorted((s["ip"], s["port"]) for s in others) == sorted(ports[1:]), others
master = sentinel.master_for("lab")
acknowledged, n, last = set(), 0, None
while not select.select([sys.stdin], [], [], 0.002)[0]:
    n += 1
    try:
        _, info = master.pipeline(transaction=False).sadd("py", n).info("server").execute()
    except redis.RedisError:
        continue
    acknowledged.add(n)
    if info["tcp_port"] != last:
        last = info["tcp_port"]
        print(f"writes to {last}", flush=True)
there = {int(member) for member in master.smembers("py")}
print(f"lost {len(acknowledged - there)}, replicas {len(sentinel.discover_slaves('lab'))}")
