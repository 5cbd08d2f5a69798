"""Clients that share no code with quorate: libpq and redis-py. Each write returns its server and epoch."""
import select
import time

import psycopg2
import redis
from psycopg2.extensions import POLL_OK, POLL_READ

from fixture.installation import CLUSTER

TIMEOUT_S = 4
ERRORS = (psycopg2.Error, redis.RedisError, OSError)


class Postgres:
    database = "postgres"

    def __init__(self, address, port=5432, user="application"):
        self.name, self.connection = f"{address}:{port}", None
        self.login = f"host={address} port={port} user={user} gssencmode=disable"

    def wait(self, end):
        while (state := self.connection.poll()) != POLL_OK:
            sockets = ([self.connection], []) if state == POLL_READ else ([], [self.connection])
            if not any(select.select(*sockets, [], max(0, end - time.monotonic()))):
                raise TimeoutError("no answer")

    def query(self, sql):
        end = time.monotonic() + TIMEOUT_S
        try:
            if self.connection is None:
                self.connection = psycopg2.connect(self.login, async_=True)
                self.wait(end)
            cursor = self.connection.cursor()
            cursor.execute(sql)
            self.wait(end)
            # A cancelled wait for a standby is only a warning, but no acknowledgement.
            if any("canceling" in notice for notice in self.connection.notices):
                raise psycopg2.OperationalError(self.connection.notices[-1])
            return cursor.fetchall() if cursor.description else []
        except ERRORS as error:
            if self.connection and not isinstance(error, psycopg2.errors.ReadOnlySqlTransaction):
                self.connection.close()
                self.connection = None
            raise

    def write(self, number):
        [(server, segment)] = self.query(f"""INSERT INTO writes VALUES ({number})
            RETURNING host(inet_server_addr()), pg_walfile_name(pg_current_wal_insert_lsn())""")
        return server, int(segment[:8], 16)

    def stored(self):
        return {number for (number,) in self.query("SELECT id FROM writes")}


class Redis:
    database = "redis"

    def __init__(self, address=None, sentinels=()):
        self.name, self.address = address or "sentinel", address
        if address:
            self.client = redis.Redis(address, socket_timeout=TIMEOUT_S)
        else:
            agents = redis.Sentinel([(agent, 26379) for agent in sentinels], socket_timeout=1)
            self.client = agents.master_for(CLUSTER, socket_timeout=TIMEOUT_S)

    def write(self, number):
        _, epoch = self.client.pipeline(transaction=False).sadd("writes", number).get(f"quorate:{CLUSTER}").execute()
        return self.address, int(epoch or 0)

    def stored(self):
        return set(map(int, self.client.smembers("writes")))
