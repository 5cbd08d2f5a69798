//! Turns a client's statement into a line for psql that shows its plan. The text is not trusted: pasted, the line
//! must run nothing but that `EXPLAIN`.

use super::Statement;

const VERBS: [&str; 8] =
    ["select", "insert", "update", "delete", "merge", "with", "values", "table"];

impl Statement {
    /// The line, or why there is none.
    pub fn explain(&self) -> Result<String, &'static str> {
        let whole = self.example.as_deref().ok_or("the server has kept only a part of its text")?;
        let (line, parameters) = on_one_line(whole)?;
        let verb = line.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
        if !VERBS.iter().any(|known| known.eq_ignore_ascii_case(verb)) {
            return Err("it is not a statement that has a plan");
        }
        if parameters == 0 {
            return Ok(format!("EXPLAIN {line};"));
        }
        // EXPLAIN (GENERIC_PLAN) needs version 16.
        let nulls = vec!["NULL"; parameters].join(", ");
        Ok(format!(
            "SET plan_cache_mode = force_generic_plan; PREPARE explained AS {line}; \
             EXPLAIN EXECUTE explained({nulls}); DEALLOCATE explained; RESET plan_cache_mode;"
        ))
    }
}

/// The statement without its comments, and the number of its parameters.
fn on_one_line(text: &str) -> Result<(String, usize), &'static str> {
    const UNSAFE: &str = "its text cannot be pasted safely";
    let text = text.trim().trim_end_matches(';');
    let mut line = String::new();
    let mut parameters = 0;
    let mut depth = 0_usize;
    let mut rest = text.chars().peekable();
    while let Some(next) = rest.next() {
        let token = match next {
            '\'' | '"' => {
                let quoted = String::from_iter(std::iter::from_fn(|| rest.next_if(|c| *c != next)));
                format!("{next}{quoted}{}", rest.next().ok_or(UNSAFE)?)
            }
            '-' if rest.peek() == Some(&'-') => {
                rest.find(|c| matches!(c, '\n' | '\r'));
                " ".into()
            }
            '/' if rest.next_if_eq(&'*').is_some() => {
                while rest.next().ok_or(UNSAFE)? != '*' || rest.next_if_eq(&'/').is_none() {}
                " ".into()
            }
            '$' => {
                let digits =
                    String::from_iter(std::iter::from_fn(|| rest.next_if(char::is_ascii_digit)));
                parameters = parameters.max(digits.parse::<u16>().map_err(|_| UNSAFE)?);
                format!("${digits}")
            }
            ';' => return Err("it is several statements"),
            '(' | ')' => {
                depth = if next == '(' { depth + 1 } else { depth.checked_sub(1).ok_or(UNSAFE)? };
                next.into()
            }
            // psql replaces :NAME with the value of a variable, such as its last error message.
            ':' if rest.next_if_eq(&':').is_some() => "::".into(),
            ':' => ": ".into(),
            _ if next.is_whitespace() => " ".into(),
            _ => next.into(),
        };
        if token != " " || !(line.is_empty() || line.ends_with(' ')) {
            line += &token;
        }
    }
    // A backslash starts a command of psql, or changes where a string ends.
    if depth > 0 || line.contains(|c| c == '\\' || crate::text::is_control(c)) {
        return Err(UNSAFE);
    }
    Ok((line.trim_end().into(), parameters.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain(text: &str) -> Result<String, &'static str> {
        Statement { example: Some(text.into()), ..Statement::default() }.explain()
    }

    #[test]
    fn a_statement_becomes_one_line() {
        let text = "/* shop */ UPDATE t -- it's; \\!\n  SET a = 'x;  --'::text;";
        assert_eq!(explain(text).unwrap(), "EXPLAIN UPDATE t SET a = 'x;  --'::text;");
        let prepared = explain("select a from t where b = $2").unwrap();
        assert!(
            prepared.contains(
                "AS select a from t where b = $2; EXPLAIN EXECUTE explained(NULL, NULL);"
            )
        );
    }

    #[test]
    fn a_line_never_runs_anything_else() {
        for text in [
            "SELECT 1; DELETE FROM t",
            "ANALYZE DELETE FROM t",
            "(ANALYZE) DELETE FROM t",
            "SELECT 1 \\! rm x",
            "SELECT E'\\''; DELETE FROM t --'",
            "SELECT $a$'$a$; DELETE FROM t --'",
            "SELECT 'a\nb'",
            "SELECT '\x1b[201~'",
            "SELECT 'cut",
            "SELECT (1",
            "DROP TABLE t",
        ] {
            assert!(explain(text).is_err(), "{text}");
        }
        assert_eq!(explain("SELECT :USER").unwrap(), "EXPLAIN SELECT : USER;");
    }
}
