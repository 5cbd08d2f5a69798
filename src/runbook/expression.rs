//! CEL expressions, and text with `${…}` in it. Both are checked when the runbook is loaded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use cel::{Context, Env, IdedExpr, Value};

use crate::lint::{self, Fault, Scope};
use crate::variables::{Variables, is_list};

/// The longest expression, in characters.
pub(crate) const LENGTH_MAX: usize = 1_000;
/// The deepest nesting of operators, calls and parentheses.
pub(crate) const DEPTH_MAX: u16 = 32;
/// Without optimisation, the parser needs more than a thread's usual 2 MiB for that depth.
const PARSER_STACK_BYTES: usize = 32 << 20;

static ENVIRONMENT: LazyLock<Arc<Env>> = LazyLock::new(|| Arc::new(Env::stdlib()));

/// The variables of one moment, ready for any number of evaluations.
pub struct Evaluator {
    variables: Variables,
    context: Context<'static, 'static>,
}

impl Evaluator {
    /// Prepares the variables for CEL.
    pub fn new(variables: Variables) -> Self {
        let mut context = Context::with_env(Arc::clone(&ENVIRONMENT));
        for (name, value) in variables.0.as_object().into_iter().flatten() {
            context.add_variable_from_value(name.clone(), to_cel(value));
        }
        Self { variables, context }
    }
}

/// Every whole number becomes a signed integer, so that it compares with literals such as `1000`.
#[expect(clippy::disallowed_types, reason = "CEL's maps are hash maps; none is ever iterated")]
fn to_cel(value: &serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match value {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) if number.is_f64() => {
            Value::Float(number.as_f64().unwrap_or_default())
        }
        Json::Number(number) => Value::Int(number.as_i64().unwrap_or(i64::MAX)),
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => items.iter().map(to_cel).collect::<Vec<_>>().into(),
        Json::Object(fields) => {
            let fields = fields.iter().map(|(name, field)| (name.clone(), to_cel(field)));
            fields.collect::<std::collections::HashMap<_, _>>().into()
        }
    }
}

/// A checked CEL expression.
#[derive(Clone, Debug)]
pub struct Expression {
    source: String,
    tree: IdedExpr,
    /// The (variable, field) pairs that it reads.
    reads: BTreeSet<(String, String)>,
}

impl Expression {
    pub(super) fn compile(source: &str, scope: &Scope<'_>) -> Result<Self, Fault> {
        let source = source.trim();
        let length = source.chars().count();
        if length > LENGTH_MAX {
            return Err(Fault::new(format!(
                "the expression has {length} characters; the limit is {LENGTH_MAX}"
            )));
        }
        let parse = || {
            ENVIRONMENT.parser().max_recursion_depth(DEPTH_MAX).parse(source).map_err(|errors| {
                let first = errors.errors.first().map_or("", |error| &error.msg);
                if first.to_lowercase().contains("recursion") {
                    return Fault::too_deep();
                }
                let first = first.split(" expecting {").next().unwrap_or(first);
                Fault::new(format!("invalid CEL expression: {first}"))
            })
        };
        let tree = std::thread::scope(|scope| {
            let parser = std::thread::Builder::new()
                .stack_size(PARSER_STACK_BYTES)
                .spawn_scoped(scope, parse);
            parser
                .ok()
                .and_then(|parser| parser.join().ok())
                .unwrap_or_else(|| Err(Fault::new(String::from("the parser failed"))))
        })?;
        let reads = lint::check(&tree, scope)?;
        Ok(Self { source: source.split_whitespace().collect::<Vec<_>>().join(" "), tree, reads })
    }

    /// Compiles an expression that has to be true or false.
    pub(super) fn condition(source: &str, scope: &Scope<'_>) -> Result<Self, Fault> {
        let expression = Self::compile(source, scope)?;
        lint::check_boolean(&expression.tree)?;
        Ok(expression)
    }

    /// The expression on one line.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Its value as a condition. `None` is unknown: it read an absent value, or failed.
    pub fn holds(&self, with: &Evaluator) -> Option<bool> {
        match with.context.resolve(&self.tree) {
            Ok(Value::Bool(holds)) => Some(holds),
            _ => None,
        }
    }

    /// The variables that it reads, with their values.
    pub(crate) fn values(&self, with: &Evaluator) -> BTreeMap<String, String> {
        let shown = self.reads.iter().filter(|(variable, field)| {
            !is_list(variable) || !["id", "name"].contains(&field.as_str())
        });
        let value = |(variable, field): &(String, String)| {
            let list = if is_list(variable) { "[]" } else { "" };
            (format!("{variable}{list}.{field}"), with.variables.describe(variable, field))
        };
        shown.map(value).collect()
    }

    fn text(&self, with: &Evaluator) -> Option<String> {
        to_text(&with.context.resolve(&self.tree).ok()?)
    }
}

fn to_text(value: &Value) -> Option<String> {
    Some(match value {
        Value::String(text) => text.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::UInt(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::List(items) if items.is_empty() => "none".to_owned(),
        Value::List(items) => items.iter().map(to_text).collect::<Option<Vec<_>>>()?.join(", "),
        _ => return None,
    })
}

/// Text in which `${…}` inserts a value. `$${` stands for a literal `${`.
#[derive(Clone, Debug, Default)]
pub struct Template(Vec<Piece>);

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Value(Expression),
}

impl Template {
    pub(super) fn compile(text: &str, scope: &Scope<'_>) -> Result<Self, Fault> {
        let mut pieces = vec![];
        let mut rest = text.trim();
        while let Some((before, after)) = rest.split_once("${") {
            if let Some(before) = before.strip_suffix('$') {
                pieces.push(Piece::Text(format!("{before}${{")));
                rest = after;
                continue;
            }
            let end = closing_brace(after).ok_or_else(|| {
                Fault::new("`${` has no closing `}`; write `$${` for a literal `${`").at("${")
            })?;
            pieces.push(Piece::Text(before.to_owned()));
            pieces.push(Piece::Value(Expression::compile(&after[..end], scope)?));
            rest = &after[end + 1..];
        }
        pieces.push(Piece::Text(rest.to_owned()));
        Ok(Self(pieces))
    }

    /// Text without any inserted values.
    pub(super) fn literal(text: impl Into<String>) -> Self {
        Self(vec![Piece::Text(text.into())])
    }

    fn join(&self, value: impl Fn(&Expression) -> Option<String>) -> Option<String> {
        let piece = |piece: &Piece| match piece {
            Piece::Text(text) => Some(text.clone()),
            Piece::Value(expression) => value(expression),
        };
        self.0.iter().map(piece).collect()
    }

    /// The text for a reader, with `unknown` in place of each unknown value. An inserted value
    /// never starts a new line.
    pub(crate) fn render(&self, with: &Evaluator) -> String {
        let value = |expression: &Expression| {
            let text = expression.text(with).unwrap_or_else(|| "unknown".into());
            Some(quorate_model::text::visible(&text).into_owned())
        };
        self.join(value).unwrap_or_default()
    }

    /// The text for a command; `None` if any value is unknown.
    pub fn resolve(&self, with: &Evaluator) -> Option<String> {
        self.join(|expression| expression.text(with))
    }

    /// The text as it was written.
    pub fn source(&self) -> String {
        self.join(|expression| Some(format!("${{{}}}", expression.source))).unwrap_or_default()
    }
}

/// The position of the `}` that ends an expression, skipping strings and nested braces.
fn closing_brace(text: &str) -> Option<usize> {
    let (mut depth, mut quote, mut escaped) = (0_usize, None, false);
    for (at, c) in text.char_indices() {
        match (quote, c) {
            _ if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(open), _) => quote = (c != open).then_some(open),
            (None, '\'' | '"') => quote = Some(c),
            (None, '{') => depth += 1,
            (None, '}') if depth == 0 => return Some(at),
            (None, '}') => depth -= 1,
            (None, _) => {}
        }
    }
    None
}
