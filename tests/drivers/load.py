"""The load of tests/bench/failed_requests.py, through psycopg 3 and its pool."""
import itertools
import os
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
from psycopg_pool import ConnectionPool

size, interval_ms, first = map(int, sys.argv[2:])
pool = ConnectionPool(sys.argv[1], min_size=size, kwargs={"autocommit": True, "prepare_threshold": None})


def request(number):
    began, error = time.time(), ""
    try:
        with pool.connection() as connection:
            connection.execute("INSERT INTO orders VALUES (%s)", [number])
    except psycopg.Error as failure:
        error = " ".join(repr(failure).split())
    os.write(1, f"{number} {began * 1000:.0f} {time.time() * 1000:.0f} {error}\n".encode())


pool.wait()
start = time.monotonic()
with ThreadPoolExecutor(10_000) as workers:
    for count in itertools.count():
        if select.select([sys.stdin], [], [], max(0, start + count * interval_ms / 1000 - time.monotonic()))[0]:
            break
        workers.submit(request, first + count)
