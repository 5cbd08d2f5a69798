"""A round on the production fixture, whose applications and backup are checked too."""
from fixture.applications import Applications
from rounds import Round


class ProductionRound(Round):
    def start(self):
        # A slot is copied only as far as its consumer has read.
        self.applications = Applications(self.installation)
        super().start()
        failing = self.applications.failing(self.applications.clients())
        assert not failing, failing

    def fixture_violations(self):
        yield from self.applications.violations(self.primary())
        for text in self.installation.misplaced_directories():
            yield "safe/volumes", text
        acknowledged = self.applications.acknowledged()
        self.installation.sql(self.primary(), "SELECT pg_switch_wal()")
        try:
            for database, rows in self.installation.missing_from_backup(acknowledged).items():
                yield "safe/backup", f"the recovered {database} lacks {len(rows)} rows; the first is {min(rows)}"
        except AssertionError as error:
            yield "safe/backup", str(error)

    def check(self, is_live, why):
        found = list(self.fixture_violations()) if is_live else []
        self.applications.stop()
        return found + super().check(is_live, why)
