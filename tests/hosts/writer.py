"""An application on another host: an ordinary user with a password, which remembers what was acknowledged."""
import itertools
import threading
import time

import psycopg2

from machines import until

SCHEMA = r"""
CREATE ROLE app LOGIN PASSWORD 'secret';
CREATE DATABASE shop OWNER app;
\c shop
SET ROLE app;
CREATE TABLE history AS SELECT n, repeat(md5(n::text), 4) FROM generate_series(1, 200000) n;
CREATE TABLE orders (id bigint PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE orders_rest PARTITION OF orders DEFAULT;"""
NUMBERS = itertools.count()


def connect(addresses, port=5432, password="secret"):
    connection = psycopg2.connect(host=addresses, port=port, dbname="shop", user="app", password=password, connect_timeout=2,
                                  target_session_attrs="read-write", tcp_user_timeout=2000, keepalives_idle=1, keepalives_interval=1)
    connection.autocommit = True
    return connection


class Writer:
    def __init__(self, addresses, port=5432, at_once=False):
        """`at_once` gives each address a connection of its own, so that a dead host delays no attempt at another."""
        self.addresses, self.port, self.acknowledged, self.times = addresses, port, [], []
        for address in addresses.split(",") if at_once else [None]:
            threading.Thread(target=self.write, args=[address], daemon=True).start()
        self.longest_gap()

    def write(self, address):
        connection = None
        while self.addresses:
            try:
                connection = connection or connect(address or self.addresses, self.port)
                connection.cursor().execute("INSERT INTO orders VALUES (%s)", [number := next(NUMBERS)])
                self.acknowledged.append(number)
                self.times.append(time.monotonic())
            except psycopg2.Error:
                connection = None
                time.sleep(0.15 * bool(address))
            time.sleep(0.05)

    def longest_gap(self):
        """Waits for further writes, and returns the longest time without one since the last call."""
        count = len(self.times)
        until(f"a write at {self.addresses}", lambda: len(self.times) > count + 2)
        times = self.times[:]
        del self.times[:len(times) - 1]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def check(self, primary):
        acknowledged = set(self.acknowledged)
        cursor = connect(primary.address).cursor()
        cursor.execute("SELECT array_agg(id), (SELECT count(*) FROM history) FROM orders")
        stored, old_rows = cursor.fetchone()
        assert (lost := acknowledged - set(stored), old_rows) == (set(), 200000), f"lost: {lost}; {old_rows} old rows"
        print(f"    {len(acknowledged)} writes acknowledged, none lost", flush=True)
