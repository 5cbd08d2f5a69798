//! Tests of the jumps, on a simulated server.

use super::*;
use crate::vitals::{Vital, Vitals};
use crate::{Span, Timestamp};

/// A statement, its calls a second, and its mean time in milliseconds.
type Load = (&'static str, f64, f64);

const UPDATE: &str = "UPDATE customers SET seen = now() WHERE email = 'a@b'";
const USUAL: [Load; 2] = [(UPDATE, 80.0, 0.05), ("SELECT 1", 200.0, 0.5)];
const SLOW: [Load; 2] = [(UPDATE, 80.0, 250.0), USUAL[1]];
const BOTH: [Source; 2] = [Source::PgStatStatements, Source::Sessions];

struct Server {
    source: Source,
    ledger: Ledger,
    now: Timestamp,
    counters: Counters,
    errors_per_second: u64,
}

impl Server {
    fn after(source: Source, seconds: u64) -> Self {
        let (ledger, now, counters) = Default::default();
        let mut server = Self { source, ledger, now, counters, errors_per_second: 0 };
        assert!(!server.run(seconds, &USUAL));
        server
    }

    /// Returns whether there was a jump at any time.
    fn run(&mut self, seconds: u64, loads: &[Load]) -> bool {
        let step = |_| {
            self.read(loads);
            [Vital::SlowStatement, Vital::ErrorJump]
                .iter()
                .any(|it| self.vitals().get(*it).is_some())
        };
        Vec::from_iter((0..seconds / 5).map(step)).contains(&true)
    }

    fn read(&mut self, loads: &[Load]) {
        self.now = self.now + Span::secs(5);
        let count = self.errors_per_second * 5;
        let errors =
            (count > 0).then(|| ("23505".into(), (count, ["duplicate".into(), UPDATE.into()])));
        let errors = Some(Errors::from_iter(errors));
        let mut total = Work::default();
        let mut seen = vec![];
        for (query, calls, ms) in loads {
            let work = Work { count: (calls * 5.0) as u64, time_us: (calls * ms * 5e3) as u64 };
            total.add(work);
            self.counters.entry(id_of(query)).or_default().add(work);
            // Samples find a statement only while it has load.
            seen.extend((0..(calls * ms / 1e3 + 0.95) as usize).map(|_| Sighting {
                text: Text { query: query.to_string(), ..Text::default() },
                is_running: true,
                took_us: (ms * 500.0) as u64,
                weight: 1,
            }));
        }
        match self.source {
            Source::Sessions => self.ledger.note_sessions(
                self.now,
                seen,
                (total.count, Some(total.time_us)),
                errors,
            ),
            source => self.ledger.note_counters((source, self.now), self.counters.clone(), errors),
        }
    }

    fn vitals(&self) -> Vitals {
        let mut vitals = Vitals::default();
        self.ledger.add_figures(self.now, &mut vitals);
        self.ledger.add_jumps(self.now, &mut vitals);
        vitals
    }

    fn report(&self) -> Statements {
        self.ledger.report(self.now, WallTime(0)).unwrap()
    }
}

#[test]
fn a_statement_that_stays_slow_is_named_until_it_recovers() {
    for (source, history) in BOTH.into_iter().flat_map(|source| [(source, 45), (source, 7_200)]) {
        let mut server = Server::after(source, history);
        assert!(!server.run(20, &SLOW), "{source:?} {history}");
        assert!(server.run(15, &SLOW), "{source:?} {history}");
        server.run(1_800, &SLOW);
        let vitals = server.vitals();
        assert_eq!(vitals.get(Vital::SlowStatement), Some(250_000));
        assert!(vitals.get(Vital::SlowStatementUsual) < Some(500));
        assert_eq!(
            vitals.subject(Vital::SlowStatement),
            Some(&*server.report().statements[0].query_id)
        );
        assert!(!serde_json::to_string(&vitals).unwrap().contains("customers"));
        server.run(30, &USUAL);
        assert!(!server.run(600, &USUAL));
    }
}

#[test]
fn an_idle_or_bursty_application_has_no_jump() {
    let rush = [(UPDATE, 800.0, 40.0), ("SELECT 1", 2_000.0, 30.0)];
    let batch = [USUAL[0], USUAL[1], ("DELETE FROM carts", 16.0, 250.0)];
    let report = [USUAL[0], USUAL[1], ("SELECT sum(a) FROM orders", 0.02, 50_000.0)];
    for source in BOTH {
        let mut server = Server::after(source, 300);
        for _ in 0..4 {
            assert!(!server.run(10, &SLOW) && !server.run(120, &USUAL), "{source:?}");
            for loads in [&[][..], &rush, &batch, &report] {
                assert!(!server.run(90, loads) && !server.run(300, &USUAL), "{source:?} {loads:?}");
            }
        }
        let mut idle = Server::after(source, 0);
        assert!(!idle.run(600, &[]));
        assert_eq!(idle.vitals().get(Vital::StatementTime), None);
        assert!(!idle.run(600, &SLOW));
    }
}

#[test]
fn errors_jump_against_their_usual_share() {
    let mut server = Server::after(Source::PgStatStatements, 0);
    server.errors_per_second = 4;
    assert!(!server.run(600, &USUAL));
    server.errors_per_second = 40;
    assert!(!server.run(60, &[("SELECT 1", 2_800.0, 0.5)]), "ten times the traffic");
    assert!(server.run(35, &USUAL));
    let vitals = server.vitals();
    assert_eq!(
        (vitals.get(Vital::ErrorJump), vitals.subject(Vital::ErrorJump)),
        (Some(40), Some("23505"))
    );
    assert_eq!(server.report().errors.unwrap()[0].usual_per_second, Some(4.0));
    server.errors_per_second = 4;
    server.run(15, &USUAL);
    assert!(!server.run(60, &USUAL));
}

#[test]
fn an_hour_is_kept_in_few_periods_and_a_reset_is_no_work() {
    let mut server = Server::after(Source::PgStatStatements, 4 * 3_600);
    assert!(server.ledger.earlier.len() < 40, "{}", server.ledger.earlier.len());
    server.counters.clear();
    server.run(30, &SLOW);
    let Statement { now, was, .. } = server.report().statements[0].clone();
    let was = was.unwrap();
    assert_eq!((now.mean_us, was.mean_us, was.calls_per_second), (250_000, 50, Some(80.0)));
    assert!((2_700_000..=3_600_000).contains(&was.age_ms), "{was:?}");
    assert!(server.ledger.report(server.now + Span::secs(60), WallTime(0)).is_err());
}

#[test]
fn a_new_command_counts_only_if_it_takes_most_of_the_time_of_redis() {
    let finds =
        |source, calls, ms| Server::after(source, 10).run(40, &[USUAL[1], ("KEYS", calls, ms)]);
    assert!(finds(Source::Commandstats, 8.0, 120.0));
    assert!(!finds(Source::Commandstats, 1.0, 120.0) && !finds(Source::Commandstats, 9e4, 0.01));
    assert!(!finds(Source::PgStatStatements, 8.0, 120.0));
}
