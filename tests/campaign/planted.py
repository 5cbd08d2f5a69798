"""The self-test: each function causes one kind of violation, which its round must then report."""
from clients import Postgres
from fixture.hosts import comes_true


def superuser(round, node):
    return Postgres(round.hosts[node].address, user="postgres")


def delete_rows(round):
    superuser(round, round.primary()).query("DELETE FROM writes")


def promote_a_standby(round):
    host, server = round.hosts["db2"], superuser(round, "db2")
    for program in ["agent", "guard"]:
        host.freeze(program)
    server.query("SET synchronous_commit = local; SELECT pg_promote(false)")
    round.spawn(round.write, server, False)


def lock_out_the_application(round):
    """The route's own user can still write, so nothing tells quorate, and nothing heals."""
    superuser(round, round.primary()).query("REVOKE INSERT ON writes FROM application")
    round.heals_within_s = 5


def lock_out_the_route(round):
    superuser(round, round.primary()).query("ALTER USER route NOLOGIN")
    round.heals_within_s = 20


def misreport_a_switchover(round):
    """Nothing outside the plane can falsify an outcome, so the recorded one is changed."""
    round.quorate("switchover", "--confirm", round.primary()).check_returncode()
    [run] = comes_true(round.history.runs, 30)
    round.history.runs = lambda: [run | {"outcome": "aborted"}]


def damage_the_backup(round):
    for file in round.hosts["repository"].disk.glob("backup/*/*F/pg_data/global/*"):
        file.write_text("damaged")


def delete_invoices(round):
    round.installation.sql(round.primary(), "DELETE FROM invoices", "billing")


def hide_orders_from_the_consumer(round):
    round.installation.sql(round.primary(), "ALTER PUBLICATION feed SET (publish = 'update')")
    round.applications.wait_for_writes()
    round.installation.sql(round.primary(), "ALTER PUBLICATION feed SET (publish = 'insert')")


def lock_out_the_reader(round):
    round.installation.sql(round.primary(), "REVOKE SELECT ON orders FROM reader")


def restart_the_pooler_in_a_switchover(round):
    [holder] = round.installation.pooler_ip_hosts()
    round.spawn(holder.restart, "pgbouncer")
    round.change_roles("switchover")


def break_the_applications(round):
    for cause in [delete_invoices, hide_orders_from_the_consumer, lock_out_the_reader]:
        cause(round)


# The setup, the cause, and the violations that must be reported.
PLANTED = [
    ("virtual-ip", delete_rows, {"safe/lost"}),
    ("both", promote_a_standby, {"safe/two-writers"}),
    ("virtual-ip", lock_out_the_application, {"truthful/writes", "live"}),
    ("virtual-ip", lock_out_the_route, {"truthful/outage"}),
    ("redis", misreport_a_switchover, {"truthful/outcome"}),
    ("backups", damage_the_backup, {"truthful/restore"}),
    ("production", break_the_applications, {"safe/lost", "safe/consumer", "live"}),
    ("production", damage_the_backup, {"safe/backup"}),
    ("production", restart_the_pooler_in_a_switchover, {"live/requests"}),
]
