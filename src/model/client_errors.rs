//! Errors that clients keep getting while the test writes complete, such as that of an exhausted sequence.

use std::collections::{BTreeMap, VecDeque};

/// An error counts once it has come this often within `INTERVALS`, in more than one of them.
const REPEATED: u64 = 5;
const INTERVALS: usize = 6;
/// Stands for any other error, because its text may have a row's values.
pub const OTHER: &str = "see the server's log for the error";

/// Stands for the SQLSTATE of an error that the log does not give, and whose message is not a common one.
pub const UNKNOWN_STATE: &str = "other";

const TIMEOUT: &str = "canceling statement due to ";

/// A kind of error whose message names objects, and no data.
struct Kind {
    phrases: &'static [&'static str],
    /// The percentage of all transactions from which it counts. A healthy application has some errors.
    least_percent: u64,
    remedy: &'static str,
}

const KINDS: &[Kind] = &[
    Kind {
        phrases: &["nextval: reached"],
        least_percent: 0,
        remedy: "change that sequence and its column to bigint, or raise its limit",
    },
    Kind {
        phrases: &["integer out of range", "smallint out of range"],
        least_percent: 1,
        remedy: "change the column to bigint; the server's log has the statement",
    },
    Kind {
        phrases: &["cannot execute "],
        least_percent: 1,
        remedy: "reconnect them and their pooler; if that fails, reset their role's read-only default",
    },
    Kind {
        phrases: &[
            "could not extend file",
            "could not open file",
            "could not write to file",
            "could not read block",
        ],
        least_percent: 0,
        remedy: "check the space, the permissions and the disk of that file",
    },
    Kind {
        phrases: &["out of shared memory"],
        least_percent: 0,
        remedy: "end the transaction with the most locks, or raise max_locks_per_transaction",
    },
    Kind {
        phrases: &["out of memory"],
        least_percent: 0,
        remedy: "find what uses the host's memory",
    },
    Kind {
        phrases: &["cannot update table ", "cannot delete from table "],
        least_percent: 0,
        remedy: "give that table a replica identity, or take it out of the publication",
    },
    Kind {
        phrases: &["no partition of relation "],
        least_percent: 0,
        remedy: "create the missing partition",
    },
    Kind {
        phrases: &["too many connections for "],
        least_percent: 0,
        remedy: "close its idle sessions, or raise its CONNECTION LIMIT",
    },
    Kind {
        phrases: WRONG_PASSWORD,
        least_percent: 10,
        remedy: "give the clients the current password, or make theirs valid again",
    },
    Kind {
        phrases: &["no pg_hba.conf entry", "pg_hba.conf rejects"],
        least_percent: 10,
        remedy: "admit them in pg_hba.conf, and reload the server",
    },
    Kind {
        phrases: &["permission denied for ", "new row violates row-level security", "NOPERM"],
        least_percent: 10,
        remedy: "grant them that privilege",
    },
    Kind {
        phrases: &["relation \"", "column \"", "database \"", "role \"", "cached plan must not"],
        least_percent: 10,
        remedy: "undo the change to that object; if it was dropped, see quorate restore",
    },
    Kind {
        phrases: &[TIMEOUT, "deadlock detected"],
        least_percent: 10,
        remedy: "see what their sessions wait for, and check their timeouts",
    },
    Kind {
        phrases: &["duplicate key value violates"],
        least_percent: 50,
        remedy: "if a sequence gives that key, move it past the highest with setval",
    },
    Kind {
        phrases: &["null value in column", "new row for relation", OTHER],
        least_percent: 50,
        remedy: "read the server's log, and undo the last change to the schema or the clients",
    },
];

fn kind(error: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| kind.phrases.iter().any(|phrase| error.starts_with(phrase)))
}

/// PostgreSQL's own messages that name objects, and no data. An application can begin its errors with the same words.
/// `%` is a name or a number, `|` separates alternatives, and `*` is the rest of the message.
#[rustfmt::skip]
const QUOTABLE: &[&str] = &[
    r#"nextval: reached maximum|minimum value of sequence "%" (%)"#, "integer|smallint out of range",
    "cannot execute % in a read-only transaction", "cannot execute % % in a read-only transaction",
    "cannot execute % % % in a read-only transaction", "cannot execute % during recovery",
    r#"could not extend|open file "%":|"%" *"#, r#"could not write to file "%": *"#, "could not read block % in file *",
    "out of memory", "out of shared memory", r#"cannot update table "%" because it *"#,
    r#"cannot delete from table "%" because it *"#, r#"cannot update table "%""#, r#"cannot delete from table "%""#,
    r#"no partition of relation "%" found for row"#, r#"too many connections for role|database "%""#,
    r#"password authentication failed for user "%""#, "no pg_hba.conf entry for *", "pg_hba.conf rejects *",
    "permission denied for table|view|sequence|schema|function|procedure|database %",
    "new row violates row-level security policy *", r#"relation|database|role "%" does not exist"#,
    r#"column "%" of relation "%" does not exist"#, "cached plan must not change result type",
    "canceling statement due to statement|lock timeout", "canceling statement due to user request",
    "canceling statement due to conflict with recovery", "deadlock detected",
    r#"duplicate key value violates unique constraint "%""#, r#"null value in column "%" of relation *"#,
    r#"new row for relation "%" violates check|partition constraint *"#,
];

fn has_form(message: &str, form: &str) -> bool {
    let mut words = message.split(' ');
    let fits = |word: &str, one: &str| match one.split_once('%') {
        Some((before, after)) => word.strip_prefix(before).is_some_and(|it| it.ends_with(after)),
        None => word == one,
    };
    let (start, has_rest) = form.strip_suffix(" *").map_or((form, false), |start| (start, true));
    let mut next_fits =
        |all: &str| words.next().is_some_and(|word| all.split('|').any(|one| fits(word, one)));
    start.split(' ').all(&mut next_fits) && (has_rest || words.next().is_none())
}

/// The error if every user may read it, and otherwise [`OTHER`].
pub fn quotable(error: &str) -> &str {
    let error = error.split_once(" at character ").map_or(error, |(message, _)| message);
    match QUOTABLE.iter().any(|form| has_form(error, form)) {
        true => error,
        // A value that was put in double quotes by mistake is taken for a column.
        false if has_form(error, r#"column "%" does not exist"#) => r#"column "…" does not exist"#,
        false => OTHER,
    }
}

/// Whether a client gets it because it has waited too long.
pub fn is_of_waiting(error: &str) -> bool {
    error.starts_with(TIMEOUT)
}

/// Whether a sequence, or its column, has run out.
pub fn is_of_range(error: &str) -> bool {
    matches!(sqlstate(error), Some("2200H" | "22003"))
}

/// The SQLSTATE of a common message. PostgreSQL does not log it by default.
pub fn sqlstate(error: &str) -> Option<&'static str> {
    #[rustfmt::skip]
    const STATES: &[(&str, &str, &str)] = &[
        ("nextval: reached", "", "2200H"), ("integer out of range", "", "22003"), ("smallint out of range", "", "22003"),
        ("numeric field overflow", "", "22003"), ("value too long", "", "22001"), ("division by zero", "", "22012"),
        ("invalid input syntax", "", "22P02"), ("null value in column", "", "23502"), ("", "violates foreign key", "23503"),
        ("duplicate key value", "", "23505"), ("new row for relation", "", "23514"), ("no partition of", "", "23514"),
        ("cannot execute ", "read-only", "25006"), ("current transaction is aborted", "", "25P02"),
        ("prepared statement", "does not exist", "26000"), ("prepared statement", "already exists", "42P05"),
        ("password authentication", "", "28P01"), ("no pg_hba.conf", "", "28000"), ("pg_hba.conf rejects", "", "28000"),
        ("database \"", "does not exist", "3D000"), ("could not serialize", "", "40001"), ("deadlock detected", "", "40P01"),
        (TIMEOUT, "conflict with recovery", "40001"), (TIMEOUT, "lock timeout", "55P03"), (TIMEOUT, "", "57014"),
        ("could not obtain lock", "", "55P03"), ("permission denied", "", "42501"), ("new row violates row-level", "", "42501"),
        ("syntax error", "", "42601"), ("column ", "does not exist", "42703"), ("relation \"", "does not exist", "42P01"),
        ("function ", "does not exist", "42883"), ("operator does not exist", "", "42883"), ("cached plan must not", "", "0A000"),
        ("", "No space left on device", "53100"), ("out of memory", "", "53200"), ("out of shared memory", "", "53200"),
        ("too many connections", "", "53300"), ("sorry, too many clients", "", "53300"), ("remaining connection slots", "", "53300"),
    ];
    let fits =
        |(start, part, _): &&(&str, &str, &str)| error.starts_with(start) && error.contains(part);
    STATES.iter().find(fits).map(|(.., state)| *state)
}

pub fn remedy(error: &str) -> Option<&'static str> {
    kind(error).map(|kind| kind.remedy)
}

/// How often each error came in one interval.
pub type Counts = BTreeMap<String, u64>;

/// Tells an error that lasts from one that a single client provoked.
#[derive(Debug, Default)]
pub struct Repeats {
    /// Newest first.
    recent: VecDeque<Counts>,
    lasting: Option<String>,
}

impl Repeats {
    /// Takes in one interval, and returns the error that lasts.
    pub fn see(&mut self, mut errors: Counts, successes: u64) -> Option<String> {
        errors.retain(|error, count| {
            let share = crate::vitals::percent(*count, successes.saturating_add(*count));
            *count > 0 && kind(error).is_some_and(|kind| share >= kind.least_percent)
        });
        self.recent.push_front(errors);
        self.recent.truncate(INTERVALS);
        let counts = |error: &String| {
            Vec::from_iter(self.recent.iter().map(|all| all.get(error).copied().unwrap_or(0)))
        };
        // The more frequent it was, the sooner its absence means that it has ended.
        self.lasting.take_if(|error| {
            let counts = counts(error);
            let quiet = counts.iter().take_while(|count| **count == 0).count() as u64;
            counts.iter().max().is_none_or(|most| *most == 0 || quiet * most >= 2 * REPEATED)
        });
        let repeated = self.recent[0].iter().filter(|(error, now)| {
            let all: u64 = counts(error).iter().sum();
            all >= REPEATED && all > **now
        });
        let commonest = repeated.max_by_key(|(_, count)| **count).map(|(error, _)| error.clone());
        self.lasting = self.lasting.take().or(commonest);
        self.lasting.clone()
    }
}

const WRONG_PASSWORD: &[&str] = &["password authentication failed", "WRONGPASS", "NOAUTH"];

/// Whether a server's error says that a password is wrong.
pub fn is_wrong_password(error: &str) -> bool {
    WRONG_PASSWORD.iter().any(|phrase| error.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lasts(error: &str, successes: u64, counts: &[u64]) -> String {
        let mut repeats = Repeats::default();
        let see = |count: &u64| repeats.see([(quotable(error).into(), *count)].into(), successes);
        counts.iter().map(see).map(|found| if found.is_some() { '#' } else { '.' }).collect()
    }

    #[test]
    fn an_error_counts_while_it_keeps_coming() {
        let sequence = r#"nextval: reached maximum value of sequence "s" (2147483647)"#;
        assert_eq!(lasts(sequence, 9_000, &[3, 50, 2, 0]), ".##.");
        assert_eq!(lasts(sequence, 0, &[500, 0, 0]), "...", "one burst");
        assert_eq!(lasts(sequence, 0, &[2, 1, 2, 0, 1, 0]), "..####", "a slow client");
        assert_eq!(
            lasts(r#"duplicate key value violates unique constraint "k""#, 200, &[50, 50]),
            ".."
        );
        assert_eq!(lasts("invalid input: \"a secret\"", 10, &[50, 50]), ".#");
    }

    #[test]
    fn only_a_whole_message_of_the_server_is_quoted() {
        for own in [
            "cannot execute INSERT in a read-only transaction",
            r#"could not extend file "base/5/16384": No space left on device"#,
            r#"relation "orders" does not exist"#,
            "permission denied for table orders",
        ] {
            assert_eq!(quotable(&format!("{own} at character 15")), own);
            assert!(remedy(own).is_some(), "{own}");
        }
        for with_value in [
            r#"invalid input: "4111""#,
            "cannot execute payment for card 4111",
            "permission denied for card 4111",
            "out of memory cards, such as 4111",
            r#"role "a" has no card 4111"#,
            r#"column "4111" does not exist at character 8"#,
        ] {
            assert!(!quotable(with_value).contains("4111"), "{with_value}");
        }
    }
}
