"""The faults. Each says how it is made and undone, and with which words an operator would recognise both.

It says nothing about what quorate has to do: `laws` judges all of them alike.
"""
import contextlib
import os
import shutil
import signal
import subprocess
import threading
from dataclasses import dataclass

from fixture.hosts import DISK_SIZE, comes_true, shell
from fixture.sites import run

BOTH, POSTGRES, REDIS = ("postgres", "redis"), ("postgres",), ("redis",)
ANYWHERE, PRIMARY, STANDBYS = ("primary", "standby", "standbys"), ("primary",), ("standby", "standbys")
FAULTS = {}


@dataclass
class Fault:
    # Called with the site and a node. It checks that the fault has happened, and returns what undoes it, if anything.
    stage: object
    # What CAUSE has to name, and the advice with which an operator would undo it by hand.
    thing: str
    advice: str
    engines: tuple
    places: tuple
    # What `attach` has to name; nothing if SQL cannot see the fault.
    attach: str = None
    # It may be over before an operator looks, so the audit log or an incident may name it.
    is_brief: bool = False
    # Whatever it delays still advances.
    is_slow: bool = False
    # It is in the database and not on a host, so CAUSE need not name one.
    is_of_data: bool = False
    freezes: str = None
    # The engines whose agent undoes it before it has any effect, so that there is nothing to name.
    is_prevented_for: tuple = ()


def fault(thing, advice=None, engines=BOTH, places=ANYWHERE, name=None, **more):
    def register(stage):
        FAULTS[name or stage.__name__.replace("_", "-")] = Fault(stage, thing, advice, engines, places, **more)
    return register


def fails(action):
    try:
        action()
    except Exception:  # noqa: BLE001
        return True
    return False


def answers(site, node):
    return not fails(lambda: site.redis(node).ping() if site.engine == "redis" else site.sql("SELECT 1", node))


def append(path, text):
    """Returns what takes the text out again."""
    with open(path, "a") as file:
        file.write(text)
    return lambda: path.write_text(path.read_text().replace(text, ""))


@fault("down|unreachable|lost", r"bring .* back|check the host")
def silent_host(site, node):
    site.hosts[node].kill()
    assert not site.hosts[node].pids()
    return site.hosts[node].heal


@fault("unreachable|cannot reach|down|partition", r"network|bring .* back")
def partition(site, node):
    site.cut(node)
    return lambda: [shell(f"ip -n {name} neighbour flush dev eth0 nud permanent") for name in site.hosts]


@fault("agent", "start the agent")
def stopped_agent(site, node):
    site.hosts[node].kill("agent")
    assert not site.hosts[node].pids("agent")
    return site.hosts[node].start


@fault("reinstalled|no vote or data|empty")
def empty_host(site, node):
    host = site.hosts[node]
    host.kill()
    for directory in host.contents:
        for entry in (host.files / directory).iterdir():
            shutil.rmtree(entry) if entry.is_dir() and not entry.is_symlink() else entry.unlink()
    host.heal()


def full(volume):
    def stage(site, node):
        path = site.hosts[node].volume(volume)
        assert comes_true(lambda: not fails(lambda: shell(f"mount -o remount,size={max(shutil.disk_usage(path).used, 4096)} {path}")), 20)
        assert shutil.disk_usage(path).free < 1 << 20
        fails(lambda: site.write_bulk(20))
        # A service manager would restart what has exited.
        return lambda: (shell(f"mount -o remount,size={DISK_SIZE} {path}"), site.hosts[node].start())
    return stage


def frozen(volume):
    def stage(site, node):
        path = site.hosts[node].volume(volume)
        shell(f"fsfreeze --freeze {path}")
        return lambda: shell(f"fsfreeze --unfreeze {path}")
    return stage


for volume, engines in [("data", BOTH), ("state", BOTH), ("wal", POSTGRES), ("tablespace", POSTGRES)]:
    fault("disk|space|full", "space", engines, name=f"full-{volume}")(full(volume))
    fault("volume|completes no write|frozen", "thaw", engines, name=f"frozen-{volume}", freezes=volume)(frozen(volume))


@fault("kill|signal 9|crash", engines=POSTGRES, is_brief=True)
def killed_backend(site, node):
    os.kill(outer_pid(site.hosts[node], site.session(node).get_backend_pid()), signal.SIGKILL)


def outer_pid(host, inner):
    def is_it(pid):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/status") as status:
            return any(line.startswith("NSpid") and line.split()[-1] == str(inner) for line in status)
    return next(filter(is_it, host.pids("postgres")))


@fault("stopped|dead|kill|crash|restart", is_brief=True)
def killed_server(site, node):
    site.hosts[node].kill(site.server)


@fault("hung|not respond", "check the disk and the load", is_brief=True)
def hung_server(site, node):
    site.hosts[node].freeze(site.server)
    return lambda: site.hosts[node].send(signal.SIGCONT, site.server)


def configuration(site, node):
    return site.hosts[node].files / "redis.conf" if site.engine == "redis" else site.data(node) / "postgresql.conf"


@fault("pg_hba.conf|redis.conf|configuration", "correct|remove that cause")
def typing_error(site, node):
    """The server runs on, but could not start again."""
    if site.engine == "redis":
        return append(configuration(site, node), "maxmemroy 1gb\n")
    undo = append(site.data(node) / "pg_hba.conf", "host shop app 10.0.1.0/24 scram-sha256\n")
    site.sql("SELECT pg_reload_conf()", node)
    assert site.sql("SELECT count(error) FROM pg_hba_file_rules", node) == "1"
    return lambda: (undo(), fails(lambda: site.sql("SELECT pg_reload_conf()", node)))


@fault("invalid permissions", "correct|remove that cause", POSTGRES)
def directory_mode(site, node):
    """The server runs on, but could not start again."""
    mode = site.data(node).stat().st_mode
    site.data(node).chmod(0o770)
    return lambda: site.data(node).chmod(mode)


@fault("ACL errors", "correct|remove that cause", REDIS)
def missing_users(site, node):
    """The same, with an error that Redis finds only after it has read its configuration."""
    return append(configuration(site, node), "aclfile /nonexistent/users.acl\n")


def blocked(port):
    def stage(site, node):
        nft = ["ip", "netns", "exec", node, "nft"]
        chain = f"chain input {{ type filter hook input priority 0; tcp dport {port} reject with tcp reset; }}"
        subprocess.run([*nft, f"table inet blocked {{ {chain}; }}"], check=True)
        return lambda: subprocess.run([*nft, "delete table inet blocked"], check=True)
    return stage


fault("port|cannot reach", "network|firewall", POSTGRES, PRIMARY, name="blocked-port", is_brief=True)(blocked(5432))


@fault("work_men|maxmemroy", "remove that cause|correct")
def cannot_restart(site, node):
    undo = append(configuration(site, node), "maxmemroy 1gb\n" if site.engine == "redis" else "work_men = 8MB\n")
    site.hosts[node].kill(site.server)
    return undo


@fault("password|WRONGPASS", "password", name="changed-password", engines=POSTGRES, places=PRIMARY, is_of_data=True)
def changed_replication_password(site, node):
    before = site.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'quorate_replication'")
    site.sql("ALTER ROLE quorate_replication PASSWORD 'other'")
    undo = f"SET synchronous_commit = local; ALTER ROLE quorate_replication PASSWORD '{before}'"
    return lambda: [fails(lambda other=other: site.sql(undo, other)) for other in site.databases]


@fault("password|WRONGPASS", "password", REDIS)
def changed_redis_password(site, node):
    def change(password):
        with contextlib.suppress(Exception):
            site.redis(node).config_set("requirepass", password)
        site.passwords[node] = password
    before = site.passwords[node]
    change("other")
    assert answers(site, node)
    return lambda: change(before)


@fault("max_connections|maxmemory", "max_connections|maxmemory", places=STANDBYS, is_prevented_for=POSTGRES)
def lower_limit(site, node):
    if site.engine == "redis":
        site.write_bulk(8)
        site.redis(node).config_set("maxmemory", "4mb", "maxmemory-policy", "allkeys-lru")
        return lambda: site.redis(node).config_set("maxmemory", "0")
    undo = append(configuration(site, node), "max_connections = 30\n")
    # The limit applies from the next start.
    site.hosts[node].kill(site.server)
    return undo


@fault("lag|behind|slow|wait|synchronis", "network", places=STANDBYS, is_slow=True, is_brief=True)
def slow_catch_up(site, node):
    """The traffic to a host leaves the bridge through the interface of its name."""
    shell(f"tc qdisc add dev {node} root tbf rate 6mbit burst 64k latency 200ms")
    site.write_bulk(40 // (len(site.broken) or 1))
    return lambda: shell(f"tc qdisc del dev {node} root")


@fault("damaged|control file|checksum|Bad file|append.only", "rebuild|remove that cause")
def damaged_file(site, node):
    """The host returns from a power cut with it."""
    host = site.hosts[node]
    host.kill()
    if site.engine == "redis":
        with open(max(host.volume("data").glob("appendonlydir/*incr.aof")), "ab") as file:
            file.write(bytes(600))
    else:
        with open(site.data(node) / "global/pg_control", "r+b") as file:
            file.seek(100)
            file.write(b"damaged")
    host.heal()


@fault("is damaged", engines=POSTGRES, places=("standby",), attach="is damaged")
def damaged_page(site, node):
    site.stage("corrupt-page", node)


@fault("default_transaction_read_only", "default_transaction_read_only", POSTGRES)
def read_only(site, node):
    site.stage("read-only", node)
    return lambda: site.alter_system(node, "default_transaction_read_only = off")


@fault("maximum value of sequence", "bigint", POSTGRES, PRIMARY, is_of_data=True)
def exhausted_sequence(site, node):
    site.sql("ALTER TABLE orders ADD id serial; GRANT USAGE ON orders_id_seq TO PUBLIC; SELECT setval('orders_id_seq', 2147483647)")
    widen = "ALTER TABLE orders ALTER id TYPE bigint; ALTER SEQUENCE orders_id_seq AS bigint"
    return lambda: [fails(lambda other=other: site.sql(widen, other)) for other in site.databases]


@fault("statement .* slow", "check its plan", POSTGRES, PRIMARY, is_of_data=True)
def dropped_index(site, node):
    create = site.drop_index_under_load(node)
    return lambda: [fails(lambda other=other: site.sql(create, other)) for other in site.databases]


@fault("archive_command", "archive-push", POSTGRES, PRIMARY, is_of_data=True)
def discarded_archive(site, node):
    restore = site.discard_archived_wal(node)
    site.sql("SELECT pg_switch_wal()", node)
    return lambda: (restore(), site.sql("SELECT pg_switch_wal()", node))


@fault("slot old_replica", engines=POSTGRES, places=PRIMARY, attach="slot old_replica")
def abandoned_slot(site, node):
    site.stage("abandoned-slot", node)


@fault("replay .* blocked", engines=POSTGRES, places=("standby",), attach="replay on .* is blocked")
def replay_conflict(site, node):
    site.stage("replay-conflict", node)


@fault("wait for a lock", engines=POSTGRES, places=PRIMARY, attach="wait for a lock", is_of_data=True)
def lock_queue(site, node):
    site.stage("lock-queue", node)


@fault("flyway", engines=POSTGRES, places=PRIMARY, attach="flyway", is_of_data=True)
def migration_behind_a_dump(site, node):
    site.sql("CREATE TABLE invoices (n int)")
    dump, migration = (site.installation.connect(node, application_name=name) for name in ("pg_dump", "flyway"))
    site.sessions += [dump, migration]
    dump.cursor().execute("LOCK invoices IN ACCESS SHARE MODE")
    threading.Thread(target=fails, args=[lambda: migration.cursor().execute("ALTER TABLE invoices ALTER n TYPE bigint; COMMIT")], daemon=True).start()
    assert comes_true(lambda: site.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), 10)
    site.crowd(node, 12, "INSERT INTO invoices VALUES (1)")


@fault("prepared transaction", "coordinator", POSTGRES, PRIMARY, attach="prepared transaction", is_of_data=True)
def orphaned_prepared_transaction(site, node):
    site.sql("CREATE TABLE invoices (n int)")
    site.sql("BEGIN; LOCK invoices; PREPARE TRANSACTION 'order-7'")
    site.crowd(node, 12, "INSERT INTO invoices VALUES (1)")
    return lambda: [fails(lambda other=other: site.sql("ROLLBACK PREPARED 'order-7'", other)) for other in site.databases]


@fault("pg_hba.conf", "replication rule", POSTGRES, PRIMARY)
def refused_replication(site, node):
    file = site.data(node) / "pg_hba.conf"
    rules, session = file.read_text(), site.session(node)
    standbys = "FROM pg_stat_replication WHERE application_name LIKE 'node-%'"

    def is_refused():
        file.write_text("host replication all all reject\n" + rules)
        run(session, "SELECT pg_reload_conf(), pg_sleep(0.3)", f"SELECT pg_terminate_backend(pid, 2000) {standbys}")
        # The server keeps what it has loaded. Its agent would otherwise repair the file within 5 s.
        file.write_text(rules)
        return not comes_true(lambda: site.sql(f"SELECT 1 {standbys}", node), 6)
    assert comes_true(is_refused, 30)
    return lambda: site.sql("SELECT pg_reload_conf()", node)


@fault("connections", engines=POSTGRES, places=PRIMARY, attach="connections of .* are in use")
def connection_leak(site, node):
    import psycopg2
    while not fails(lambda: site.sessions.append(psycopg2.connect(f"{site.place(node)} user=reader application_name=billing"))):
        pass


@fault("Permission denied", "writable|remove that cause", POSTGRES)
def unwritable_wal(site, node):
    subprocess.run(["chmod", "-R", "u-w", site.wal(node)], check=True)
    fails(lambda: site.sql("SELECT pg_switch_wal()"))
    return lambda: subprocess.run(["chmod", "-R", "u+w", site.wal(node)], check=True)


@fault("route|PgBouncer", "PgBouncer", POSTGRES)
def dead_pooler(site, node):
    site.hosts[node].kill("pgbouncer")
    return site.hosts[node].start


@fault("busy with a script", "script", REDIS, PRIMARY)
def endless_script(site, node):
    assert fails(lambda: site.redis(node).eval("while true do end", 0))


@fault("maxmemory", "raise (its )?maxmemory", REDIS, PRIMARY, is_of_data=True)
def full_memory(site, node):
    site.write_bulk(10)
    for other in site.databases:
        site.redis(other).config_set("maxmemory", "8mb")
    return lambda: [fails(lambda other=other: site.redis(other).config_set("maxmemory", "0")) for other in site.databases]


@fault("Permission denied", "writable|remove that cause", REDIS)
def cannot_save(site, node):
    directory = site.hosts[node].volume("data")
    directory.chmod(0o500)
    site.redis(node).bgsave()
    # A replica crashes at the next write.
    assert comes_true(lambda: "Background saving error" in (site.hosts[node].volume("state") / "redis.log").read_text(), 10)
    return lambda: (directory.chmod(0o700), fails(lambda: site.redis(node).bgsave()))


@fault("maxclients|connections are in use", "maxclients", REDIS)
def too_many_clients(site, node):
    server = site.redis(node)
    server.config_set("maxclients", 3)
    site.sessions.append(server)
    return lambda: fails(lambda: server.config_set("maxclients", 1000))


@fault("full synchronisation", "client-output-buffer-limit", REDIS, STANDBYS, is_of_data=True)
def full_sync_loop(site, node):
    primary = site.redis("node-1")
    primary.eval("for i=1,10000 do redis.call('set','k'..i,i) end", 0)
    # The delay stands in for a large data set.
    primary.config_set("repl-backlog-size", "16kb", "client-output-buffer-limit", "replica 16kb 0 0", "rdb-key-save-delay", 1000)
    site.hosts[node].kill(site.server)
    return lambda: fails(lambda: primary.config_set("client-output-buffer-limit", "replica 64mb 0 0"))


@fault("snapshot|rebuilding", engines=REDIS, places=STANDBYS, is_slow=True, is_brief=True)
def slow_snapshot(site, node):
    """The replica needs a full synchronisation while the primary saves. The delay stands in for a large data set."""
    primary = site.redis("node-1")
    if not primary.info()["rdb_bgsave_in_progress"]:
        primary.eval("for i=1,100 do redis.call('set','k'..i,i) end", 0)
        primary.config_set("rdb-key-save-delay", 20_000_000 // primary.dbsize())
        primary.bgsave()
        primary.config_set("rdb-key-save-delay", 0)
    site.hosts[node].kill(site.server)
    assert comes_true(lambda: "wait_bgsave" in str(primary.info("replication")), 15)
    return lambda: None
